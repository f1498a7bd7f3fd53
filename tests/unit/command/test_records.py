"""Input and output of records in all formats, as in rpk, nats and kcat."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from quorumlog.command.produce.line_formats import JsonLines
from tests.support.client.clusters import RealCluster
from tests.support.command.running import run, usage_error


@pytest.mark.long
async def test_values_are_given_on_the_command_line(cluster: RealCluster) -> None:
    one = await run(cluster, "produce", "one", "first value", "-k", "key", stdin=b"not read")
    assert (one.code, one.err) == (0, "1 record acknowledged: one/0 offset 0\n")
    more = await run(cluster, "produce", "one", "a", "b\nc", "--count", "1500", "-o", "wide")
    assert more.err.startswith("3,000 records acknowledged in ")
    assert len(more.out.splitlines()) == 3000
    records = (await run(cluster, "consume", "one", "-n", "5", "-J")).json
    assert [record["value"] for record in records] == ["first value", "a", "b\nc", "a", "b\nc"]  # type: ignore[index]


@pytest.mark.long
async def test_a_delimiter_and_whole_files(cluster: RealCluster, tmp_path: Path) -> None:
    first, second = tmp_path / "first", tmp_path / "second"
    first.write_bytes(b"a\nb\n")
    second.write_bytes(b"c")
    files = ("-i", str(first), "-i", str(second))
    await run(cluster, "produce", "one", *files)
    await run(cluster, "produce", "one", "--whole", *files)
    await run(cluster, "produce", "one", "-D", r"\0\0", stdin=b"d\0e\0\0f")
    records = (await run(cluster, "consume", "one", "-e", "-J")).json
    values = [record["value"] for record in records]  # type: ignore[index]
    assert values == ["a", "b", "c", "a\nb\n", "c", "d\0e", "f"]


@pytest.mark.long
async def test_produce_reads_the_json_that_consume_prints(cluster: RealCluster) -> None:
    await run(cluster, "produce", "one", "-f", "%k=%v|%T|%h", stdin=b"k=v|17|a=1,a=\xff\n\xfe=\xfd|18|\n")
    await run(cluster, "produce", "one", "-Z", "-k", "gone", stdin=b"\n")
    out = (await run(cluster, "consume", "one", "-e", "-J")).out
    await cluster.create("copy", 1)
    copied = await run(cluster, "produce", "copy", "-J", stdin=out.encode())
    assert copied.code == 0, copied.err
    again = (await run(cluster, "consume", "copy", "-e", "-J")).json
    kept = ("key", "key_base64", "value", "value_base64", "timestamp_ms", "timestamp", "headers")
    originals = [json.loads(line) for line in out.splitlines()]
    assert [{name: each.get(name) for name in kept} for each in again] == [  # type: ignore[attr-defined]
        {name: each.get(name) for name in kept} for each in originals
    ]
    assert originals[0]["timestamp"] == "1970-01-01T00:00:00.017+00:00"
    assert len(again) == 3


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (b"plain", "not JSON: "),
        (b"[1]", "expected an object"),
        (b'{"key": "k", "value_size": 3}', 'expected an object with "value"'),
        (b'{"value": "v", "valeu": 1}', "unknown field 'valeu'"),
        (b'{"value_base64": "!"}', "value_base64: expected base64"),
        (b'{"value": "v", "timestamp_ms": "now"}', "timestamp_ms: expected a whole number"),
        (b'{"value": "v", "headers": ["a"]}', "headers: expected"),
        (b'{"value": "v", "headers": 7}', "headers: expected"),
        (b"[" * 100_000, "not JSON: "),
    ],
)
def test_json_that_is_not_a_record_is_refused(line: bytes, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        JsonLines().parse(line)


def test_a_value_may_be_json() -> None:
    assert JsonLines().parse(b'{"value": {"a": [1, "\xc3\xa9"]}}').value == '{"a": [1, "é"]}'.encode()


@pytest.mark.long
async def test_only_matching_records_are_printed(cluster: RealCluster) -> None:
    lines = b"a=1\nb=10\nab=2\nc=1\n"
    await run(cluster, "produce", "one", "-K", "=", stdin=lines + b"no key\n")
    for arguments, expected in [
        (("--key", "a"), "1 2"),
        (("--key", "^a$"), "1"),
        (("--value", "1"), "1 10 1"),
        (("--value", "1", "-n", "2"), "1 10"),
        (("--key", "b", "--value", "^.$"), "2"),
        (("--key", "b", "-f", "%v "), "10 2"),
        (("--key", "zz"), ""),
    ]:
        done = await run(cluster, "consume", "one", "-e", *arguments)
        assert (done.code, done.out.split()) == (0, expected.split()), arguments


@pytest.mark.long
async def test_topics_by_a_regular_expression(cluster: RealCluster) -> None:
    for topic in ("logs.a", "logs.b", "xlogs.a"):
        await cluster.create(topic, 1)
        await run(cluster, "produce", topic, topic)
    done = await run(cluster, "consume", r"logs\..*", "--regex", "-e")
    assert sorted(done.out.split()) == ["logs.a", "logs.b"]
    none = await run(cluster, "consume", "zz.*", "--regex", "-e")
    assert (none.code, none.err.splitlines()[0]) == (2, "error: --regex: no topic matches zz.*")


@pytest.mark.long
async def test_pretty_output_is_easy_to_read(cluster: RealCluster) -> None:
    await run(cluster, "produce", "one", '{"a": [1]}', "-k", "key", "-H", "h:v", "-T", "17")
    await run(cluster, "produce", "one", "{no json\nat all", "-T", "17")
    out = (await run(cluster, "consume", "one", "-e", "-f", "pretty")).out
    first, second, _ = out.split("\n\n")
    assert first.startswith("one/0 offset 0  1970-01-01T")
    assert first.endswith('  key key  h: v\n  {\n    "a": [\n      1\n    ]\n  }')
    assert second.endswith("\n  {no json\n  at all")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("produce", "one", "v", "-i", "f"), "--input: cannot be combined with VALUE"),
        (("produce", "one", "--count", "3"), "--count: needs a VALUE"),
        (("produce", "one", "-D", ""), "--delimiter: the value is empty"),
        (("produce", "one", "-D", r"\q"), r"--delimiter: unknown escape \q"),
        (("produce", "one", "-J", "-K", "="), "--key-delimiter: cannot be combined with --format or -J"),
        (("consume", "one", "--key", "("), "--key: '(' is not a regular expression"),
        (("produce", "one", "-5"), "put -- before arguments that begin with '-'"),
    ],
)
def test_contradictory_options_are_refused(
    arguments: tuple[str, ...], message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert message in usage_error(arguments, capsys)
