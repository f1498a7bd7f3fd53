"""Encodings, line ends and options of `produce`: each takes effect, is refused, or gets a warning."""

import json

import pytest

from quorumlog.client import UnknownOption
from quorumlog.proto.text import BadText
from tests.support.command.input_files import parse
from tests.support.command.running import usage_error


@pytest.mark.parametrize(
    ("encoding", "flags"),
    [
        ("utf-8", ""),
        ("utf-8-sig", ""),
        ("utf-16", "--encoding utf-16"),
        ("utf-16", "--encoding utf-16-le"),
        ("utf-16-be", "--encoding utf-16-be"),
        ("utf-32", "--encoding utf-32"),
        ("cp1252", "--encoding windows-1252"),
    ],
)
@pytest.mark.parametrize("chunk_size", [1, 100])
def test_text_is_stored_as_utf_8(encoding, flags, chunk_size):
    content = "ort\r\nKöln €\r\n".encode(encoding)
    assert parse(content, flags, chunk_size).pairs == [(None, b"ort"), (None, "Köln €".encode())]
    assert parse(content, f"{flags} -f csv", chunk_size).rows == [{"ort": "Köln €"}]


@pytest.mark.parametrize("content", [b"K\xf6ln", b"\xef", b"\xef\xbb", b"a\xef\xbb\xbf", b"\xed\xa0\x80\xc3"])
def test_plain_lines_stay_bytes(content):
    assert parse(content, "", 1).pairs == [(None, content)]


@pytest.mark.parametrize("flags", ["", "-f csv", "-J", "-K =", "-D ';'"])
@pytest.mark.parametrize("encoding", ["utf-16", "utf-32"])
def test_another_encoding_needs_the_option(flags, encoding):
    with pytest.raises(UnknownOption, match=f"--encoding {encoding}"):
        parse("a\nb\n".encode(encoding), flags)


@pytest.mark.parametrize(
    ("content", "flags", "cause"),
    [
        ("a\n".encode("utf-16-be"), "", "--encoding utf-16"),
        ("a\n".encode("utf-16"), "--encoding cp1252", "--encoding utf-16"),
        ("ä\n".encode("utf-8-sig"), "--encoding cp1252", "omit --encoding"),
        (b"a\nb\nK\xf6ln\nM\xfcnchen\n", "-f csv", "line 3 is not UTF-8: .*--encoding"),
        ("a\n".encode("utf-16-le"), "-f csv --encoding utf-16", "line 1 is not utf-16: .*utf-16-le"),
        (b'{"a": "K\xf6ln"}\n', "--key-field a", "line 1 is not UTF-8: .*--encoding"),
        (b'[\n{"a": 1},\n{"a": 2}\n]\n', "--key-field a", "array with `jq"),
        (b'[{"value": 1}]', "-J", "array with `jq"),
        (b'{\n "value": 1\n}', "-J", "indented objects with `jq"),
        (b"a,b\n1,2\n", "--key-field a", "none of the first 2 rows .* -f csv"),
        (b'{"b": 1}\n{"b": 2}\n', "--key-field a", "none of the first 2 rows .* no field 'a'"),
        (b"a\nb\n", "-f %k=%v", "none of the first 2 rows .* does not match"),
    ],
)
def test_a_mistake_of_the_whole_file_is_one_error(content, flags, cause):
    with pytest.raises((BadText, UnknownOption), match=cause):
        parse(content, flags)


def test_a_banner_above_json_lines_is_skipped():
    parsed = parse('[INFO] starting\nready\n{"a": 1}\n\ufeff{"a": 2}\n', "--key-field a", 20)
    assert (parsed.pairs, list(parsed.skipped)) == ([(b"1", b'{"a": 1}'), (b"2", b'{"a": 2}')], [1, 2])


def test_a_bare_cr_is_reported_once():
    parsed = parse("a\rb\r", "", 1)
    assert (parsed.pairs, len(parsed.warnings)) == ([(None, b"a\rb\r")], 1)
    parsed = parse(lines := '{"value": "a"}\r{"value": "b"}\r', "-J")
    assert (parsed.records, r"-D '\r'" in parsed.warnings[0]) == ([], True)
    assert parse(lines, r"-J -D '\r'").pairs == [(None, b"a"), (None, b"b")]


@pytest.mark.parametrize(
    ("flags", "content", "pairs"),
    [
        (r"-K '\t'", b"k\tv\tw\nx\n", [(b"k", b"v\tw"), (None, b"x")]),
        (r"-K '\0' -k d -Z", b"k\0\nx\n", [(b"k", None), (b"d", b"x")]),
        (r"-K '\\'", b"k\\v\n", [(b"k", b"v")]),
        (r"-D '\0'", b"a\0b", [(None, b"a"), (None, b"b")]),
        ("--skip-lines 2", b"a\nb\nc", [(None, b"c")]),
        ("--skip-lines 1 -J", b'title\n{"value": "v"}', [(None, b"v")]),
    ],
)
def test_options_take_effect(flags, content, pairs):
    assert parse(content, flags, 3).pairs == pairs


@pytest.mark.parametrize(
    ("flags", "content", "warning"),
    [
        ("-K =", "a\nb\n", "--key-delimiter has no effect"),
        ("-f %k=%v -k d", "a=b", "--key has no effect"),
        ("-f %k -Z", "a", "--tombstones has no effect"),
        ("--whole --raw", "a", "--raw has no effect"),
        ("-f %p=%v -p 1", "0=b", "-p has no effect"),
        ("-J -T 1", '{"value": 1, "timestamp_ms": 2}', "-T has no effect"),
        ("-J", '{"value": 1, "timestamp_ms": 2, "timestamp": "2025-01-31T12:00Z"}', "has no effect"),
    ],
)
def test_what_has_no_effect_gets_a_warning(flags, content, warning, capsys):
    assert warning in " ".join(parse(content, flags).warnings) + capsys.readouterr().err


@pytest.mark.parametrize(
    ("flags", "said"),
    [
        ("-J -f %v", "-J"),
        ("--whole -D x", "--delimiter"),
        ("v -D x", "--delimiter"),
        ("v -f csv", "--format csv"),
        ("-J --key-field k", "--key-field"),
        ("--encoding cp1252 --raw", "--encoding"),
        ("--encoding hex", "--encoding: expected a name"),
        ("v --skip-lines 1", "--skip-lines"),
        ("--quoting none", "--quoting: needs --format csv"),
        ("--columns a", "--columns: needs --format csv"),
        ("--first-row header", "--first-row: needs --format csv"),
        ("-f csv --first-row data", "--first-row data: needs --columns"),
        ("-f csv --columns a,a", "--columns: expected different names"),
        ("-f csv -D ;;", "--delimiter: expected one character"),
        (r"-K \q", "--key-delimiter: unknown escape"),
        ("-f tsv", "--format: expected json, csv (which also reads TSV)"),
    ],
)
def test_contradictory_and_invalid_options_are_refused(flags, said, capsys):
    assert usage_error(("produce", "t", *flags.split()), capsys).startswith(f"error: {said}")


def test_a_lone_timestamp_is_used():
    parsed = parse('{"value": "v", "timestamp": "1970-01-01T01:00:01.017+01:00"}', "-J")
    assert (parsed.records[0].timestamp_ms, parsed.warnings) == (1017, [])


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ('"timestamp": "2025-01-31T12:00"', "a time with a zone"),
        ('"timestamp": 17', "use timestamp_ms"),
        ('"value_base64": "YQ=="', "got both"),
        ('"value": "w"', "given twice"),
        ('"headers": [{"name": "a", "vlaue": "b"}]', "unknown field 'vlaue'"),
    ],
)
def test_a_json_field_is_never_dropped(fields, cause):
    assert cause in parse(f'{{"value": "v", {fields}}}', "-J").skipped[1]


def csv_key(names):
    return parse(",".join(names) + "\n0,1", "-f csv --key-field id").records[0].key


def json_key(names):
    line = json.dumps({name: at for at, name in enumerate(names)})
    return parse(f"{line}\n{line}\n", "--key-field id").records[0].key


@pytest.mark.parametrize("key_of", [csv_key, json_key])
def test_a_key_field_matches_in_another_case_unless_that_is_ambiguous(key_of):
    assert key_of(["name", "ID"]) == b"1"
    assert key_of(["ID", "id"]) == b"1"
    for names in (["ID", "Id"], ["name", "ids"]):
        with pytest.raises(BadText, match="--key-field"):
            key_of(names)
