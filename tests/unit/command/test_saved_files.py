"""Files as people save them give the result of a clean file, or a message that names the cause."""

import json

import pytest

from quorumlog.client import UnknownOption
from quorumlog.command.group.offsets import parse_offsets
from quorumlog.command.shell.exact_json import dumps, loads
from quorumlog.command.shell.passwords import read_secret
from quorumlog.command.shell.profiles import parse_profiles
from quorumlog.node.config import grants
from quorumlog.proto.text import BadText, toml_of, toml_setting
from tests.support.command.running import run
from tests.support.node.fixtures import client, node, start_node

__all__ = ["client", "node", "start_node"]


def saved(text, encoding="utf-8"):
    return ("\ufeff" + text.replace("\n", "\r\n")).encode(encoding)


async def contents(client, topic):
    async with client.consumer(topic, end="latest") as consumer:
        return [(each.key, each.value, tuple(each.headers)) async for each in consumer]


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


@pytest.mark.parametrize(
    "content",
    [
        b"topic,partition,offset,lag\nt,0,5,12",
        b"Group;Offset;;Topic;Partition;Note\nbilling;5;x;t;0;",
        b"t,0,5,checked by Ada",
        b"t,0,5,,12",
    ],
)
def test_further_columns_of_an_offsets_file_are_ignored(content):
    assert parse_offsets(content) == {("t", 0): 5}


def test_a_number_after_an_offset_needs_a_header():
    with pytest.raises(ValueError, match=r"line 1: .*add a header"):
        parse_offsets(b"t,0,1,000")


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"t,0",
        b"t,0,-1",
        b"t,0,1.000",
        b"t,0,1\nt,0,2",
        b"topic,partition,offset\nt,0,1,000",
        b"topic,partition,offset,lag\nt,0,1,000,7",
        b"topic,partition,offset,offset\nt,0,1,2",
    ],
)
def test_unclear_offsets_are_refused(content):
    with pytest.raises(ValueError, match=r"line \d|no offsets"):
        parse_offsets(content)


def test_json_keeps_numbers_repeated_names_and_lone_surrogates():
    text = '{"a": [1e400, -0, 0.123456789012345678, 1.10], "a": {}, "b": ["\\ud800ö", null, true, []]}'
    assert dumps(loads(text)) == text
    plain = {"a": [1, {"b": []}], "c": {}}
    assert dumps(loads(json.dumps(plain)), indented=True) == json.dumps(plain, indent=2)


@pytest.mark.sample(4)
@pytest.mark.parametrize(
    ("flags", "given", "expected"),
    [
        ("-K = -Z --encoding utf-16", saved("k=v\nk=\n", "utf-16-le"), [(b"k", b"v"), (b"k", None)]),
        ("--raw", saved("a\n"), [(None, b"\xef\xbb\xbfa\r")]),
        (r"-D \n", saved("a\n"), [(None, b"a\r")]),
        ("--key-field n", saved('{"n":1.10}\n\n'), [(b"1.10", b'{"n":1.10}')]),
        ("-f csv --key-field n", saved('n;v\n01;"a\nb"'), [(b"01", b'{"n": "01", "v": "a\\r\\nb"}')]),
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


@pytest.mark.slow
async def test_the_cli_prints_utf_8_in_an_ascii_locale(node, client, monkeypatch):
    await client.create_topic("t")
    await client.commit_offsets("Köln", {("t", 0): 0})
    monkeypatch.setenv("LC_ALL", "C")
    monkeypatch.setenv("PYTHONUTF8", "0")
    done = await run(None, "-s", node.address, "group", "ls", "-o", "json")
    assert (done.code, "Köln" in done.out) == (0, True), done.err
