"""Files as people save them give the result of a clean file, or a message that names the cause."""

import json

import pytest

from quorumlog.client import UnknownOption
from quorumlog.command.group.offsets import parse_offsets
from quorumlog.command.produce.csv_format import BadTable, CsvFormat
from quorumlog.command.produce.line_parser import KeyedJson, LineEnds
from quorumlog.command.produce.text_stream import TextStream
from quorumlog.command.shell.exact_json import dumps, loads
from quorumlog.command.shell.passwords import read_secret
from quorumlog.command.shell.profiles import parse_profiles
from quorumlog.node.config import grants
from quorumlog.proto.text import BadText, toml_of, toml_setting
from tests.support.command.running import run, usage_error
from tests.support.node.fixtures import client, node, start_node

__all__ = ["client", "node", "start_node"]

ENCODINGS = pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le"])


def saved(text, encoding="utf-8"):
    return ("\ufeff" + text.replace("\n", "\r\n")).encode(encoding)


def rows(text, delimiter=None):
    table = CsvFormat(delimiter, None, 1000)
    records = [table.parse(line) for line in text.encode().split(b"\n")]
    table.end_file()
    return [json.loads(each.value) for each in records if each]


async def contents(client, topic):
    async with client.consumer(topic, end="latest") as consumer:
        return [(each.key, each.value, tuple(each.headers)) async for each in consumer]


@ENCODINGS
def test_chunks_may_end_anywhere(encoding):
    text, stream = "Köln 😀\n\ra\n\ufeff\r", TextStream()
    parts = [stream.feed(bytes([byte])) for byte in saved(text, encoding)]
    assert b"".join(parts) + stream.feed(b"", final=True) == text.encode()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_every_kind_of_file_may_have_a_bom_and_crlf(encoding, tmp_path):
    file = tmp_path / "file"

    def written(text):
        file.write_text(text, encoding, newline="\r\n")
        return file

    assert read_secret(str(written("gehĊim\nsecond\n")), "--password-file") == "gehĊim"
    grants.load(written('[[grant]]\nclients = ["a"]\nroles = ["admin"]\n'))
    assert list(parse_profiles(written('[profile.p]\nservers = "a:1"\n').read_bytes()).by_name) == ["p"]
    assert parse_offsets(written("\nOffset;Topic;Partition\n5; t;0;\n;;\n").read_bytes()) == {("t", 0): 5}


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32", "cp1252"])
def test_every_kind_of_file_is_refused_in_another_encoding(encoding, tmp_path):
    file = tmp_path / "file"
    file.write_text("# Köln\n", encoding)
    for read in (
        lambda: read_secret(str(file), "--password-file"),
        lambda: grants.load(file),
        lambda: parse_profiles(file.read_bytes()),
        lambda: parse_offsets(file.read_bytes()),
    ):
        with pytest.raises((ValueError, UnknownOption, grants.BadTable), match="as UTF-8"):
            read()


@pytest.mark.parametrize("value", ['a"b\\c\n\x7f😀', ["n1=a:1", "n2=b:1"], True, 1.5])
def test_a_written_setting_is_read_back(value):
    assert toml_of(toml_setting("a.b", value).encode()) == {"a": {"b": value}}


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (b"a = " + b"[" * 5000 + b"]" * 5000, "nested"),
        (b"a = 1\n# K\xf6ln", "line 2 is not UTF-8"),
        ("a = 1".encode("utf-16-le"), "save it as UTF-8"),
        (b"\xff\xfea", "line 1 is not UTF-8"),
    ],
    ids=range(4),
)
def test_unreadable_toml_names_the_cause(content, cause):
    with pytest.raises(BadText, match=cause):
        toml_of(content)


@pytest.mark.parametrize("content", [b"", b"t,0,-1", b"t,0,1.000", b"t,0,1,000", b"t,0,1\nt,0,2"])
def test_unclear_offsets_are_refused(content):
    with pytest.raises(ValueError, match=r"line \d|no offsets"):
        parse_offsets(content)


@pytest.mark.parametrize("delimiter", ",;\t|")
def test_csv_values_stay_strings(delimiter):
    text = 'id~"a,\nb"~size\n\n007~"x~""y""\n\nz"~5" disk\n~~\n'.replace("~", delimiter)
    assert rows(text) == [{"id": "007", "a,\nb": f'x{delimiter}"y"\n\nz', "size": '5" disk'}]


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("a,b;c\n", "choose it with -D"),
        ("Orders\na;b\n1;2", "only one column"),
        ("Orders,,\na,b,c\n1,2,3", "only one column"),
        ("a,a\n", "several columns"),
        ('a,b\n1,"2\n3,4', "quote is not closed"),
        ('a,b\n1,"' + "x\n" * 1000 + '"', "quote is not closed"),
    ],
    ids=range(6),
)
def test_unclear_csv_is_refused(text, cause):
    with pytest.raises(BadTable, match=cause):
        rows(text)


def test_json_keeps_numbers_repeated_names_and_lone_surrogates():
    text = '{"a": [1e400, -0, 0.123456789012345678, 1.10], "a": {}, "b": ["\\ud800ö", null, true, []]}'
    assert dumps(loads(text)) == text
    plain = {"a": [1, {"b": []}], "c": {}}
    assert dumps(loads(json.dumps(plain)), indented=True) == json.dumps(plain, indent=2)


@pytest.mark.parametrize("flags", ["-J -f %v", "--whole -D x", "v -D x", "v -f csv", "-J --key-field k"])
def test_produce_refuses_contradictory_options(flags, capsys):
    assert usage_error(("produce", "t", *flags.split()), capsys).startswith("error: -")


@pytest.mark.sample(4)
@pytest.mark.parametrize(
    ("flags", "given", "expected"),
    [
        ("-K = -Z", saved("k=v\nk=\n", "utf-16-le"), [(b"k", b"v"), (b"k", None)]),
        ("--raw", saved("a\n"), [(None, b"\xef\xbb\xbfa\r")]),
        (r"-D \n", saved("a\n"), [(None, b"a\r")]),
        ("--key-field n", saved('{"n":1.10}\n\n'), [(b"1.10", b'{"n":1.10}')]),
        ("-f csv --key-field n", saved('n;v\n01;"a\nb"'), [(b"01", b'{"n": "01", "v": "a\\nb"}')]),
    ],
)
async def test_produce_reads_saved_files(node, client, flags, given, expected):
    await client.create_topic("t")
    done = await run(None, "-s", node.address, "produce", "t", *flags.split(), stdin=given)
    assert done.code == 0, done.err
    assert [each[:2] for each in await contents(client, "t")] == expected


@pytest.mark.long
async def test_json_carries_the_largest_records(node, client):
    await client.create_topic("t")
    await client.create_topic("copy")
    async with client.producer() as producer:
        await producer.send("t", bytes(1 << 20))
        await producer.send("t", b"\xff" * 1_000_000, key=b"", headers=[("h", b"\r\n")])
    printed = await run(None, "-s", node.address, "consume", "t", "-e", "-J")
    done = await run(None, "-s", node.address, "produce", "copy", "-J", stdin=printed.out.encode())
    assert done.code == 0, done.err
    assert await contents(client, "copy") == await contents(client, "t")


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ('id,name\n1, "Ada"', "Ada"),
        ('"id" , "name"\n1 , " Ada, ""L""\n" ', ' Ada, "L"\n'),
        ("id | name\n1  | Ada ", "Ada"),
        ("id,name\n1, Ada", " Ada"),
        ('id,name\n1,"a, ""b"" ,c"', 'a, "b" ,c'),
    ],
)
def test_spaces_around_csv_fields(text, name):
    assert rows(text) == [{"id": "1", "name": name}]


@pytest.mark.parametrize(
    ("is_structured", "content", "text"),
    [(True, b"a\rb\r", b"a\nb\n"), (True, b'a\r\n"\r"', b'a\n"\r"'), (False, b"a\rb\r", b"a\rb\r")],
)
def test_a_bare_cr_ends_a_line_or_is_reported(is_structured, content, text, capsys):
    stream = LineEnds(is_structured=is_structured)
    assert b"".join(stream.feed(bytes([byte])) for byte in content) + stream.feed(b"", final=True) == text
    assert capsys.readouterr().err.count("warning") == (not is_structured)


def csv_key(names):
    table = CsvFormat(None, "id", 1000)
    table.parse(",".join(names).encode())
    return table.parse(b"0,1").key


def json_key(names):
    return KeyedJson("id").parse(json.dumps({name: at for at, name in enumerate(names)}).encode()).key


@pytest.mark.parametrize("key_of", [csv_key, json_key])
def test_a_key_field_matches_in_another_case_unless_that_is_ambiguous(key_of):
    assert key_of(["name", "ID"]) == b"1"
    assert key_of(["ID", "id"]) == b"1"
    for names in (["ID", "Id"], ["name", "ids"]):
        with pytest.raises((BadTable, ValueError), match="--key-field"):
            key_of(names)


@pytest.mark.slow
async def test_the_cli_prints_utf_8_in_an_ascii_locale(node, client, monkeypatch):
    await client.create_topic("t")
    await client.commit_offsets("Köln", {("t", 0): 0})
    monkeypatch.setenv("LC_ALL", "C")
    monkeypatch.setenv("PYTHONUTF8", "0")
    done = await run(None, "-s", node.address, "group", "ls", "-o", "json")
    assert (done.code, "Köln" in done.out) == (0, True), done.err
