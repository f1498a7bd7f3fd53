"""`produce` and `consume` with a node: what is stored, in which order, and what the command reports."""

import asyncio
import re

import pytest

from quorumlog.proto.partitioning import partition_of_key
from tests.support.command.running import run, start
from tests.support.node.fixtures import client, node, start_node
from tests.support.waiting import UNIT_S

__all__ = ["client", "node", "start_node"]

pytestmark = pytest.mark.slow


async def stored(client, topic="t"):
    async with client.consumer(topic, end="latest", consistency="linearizable") as consumer:
        return [each async for each in consumer]


async def test_messages_name_the_columns_the_file_and_its_line(node, client, tmp_path):
    await client.create_topic("t")
    (march := tmp_path / "march").write_text("id,item\n1,tea\nid,item\n2,milk\nid,item\n")
    (april := tmp_path / "april").write_text("id,price\n3,1\n4\n")
    words = "-f", "csv", "-D", ",", "--first-row", "header", "-i", str(march), "-i", str(april)
    done = await run(None, "-s", node.address, "produce", "t", *words)
    assert done.code == 1
    assert f"{march}: columns: 'id', 'item'\nwarning: {march}: line 3 repeats the header" in done.err
    assert f"{april}: columns: 'id', 'price'\n{april}: line 3: skipped: expected 2 fields" in done.err
    assert "; 1 skipped; 2 repeated headers dropped" in done.err
    assert len(await stored(client)) == 3


@pytest.mark.parametrize(
    ("flags", "first", "second", "line"),
    [
        ("--key-field id", b'{"id": 1}\n', b'{"id": "%01000d"}\n' % 1 * 3000 + b"K\xf6ln\n", 3001),
        ("-f csv", b"id,item\n1,tea\n", b"id,item;price\n1,tea;3\n", 1),
    ],
    ids=["the encoding of JSON", "the sample of CSV"],
)
async def test_all_files_are_checked_before_any_record_is_stored(
    node, client, tmp_path, flags, first, second, line
):
    await client.create_topic("t")
    (good := tmp_path / "good").write_bytes(first)
    (bad := tmp_path / "bad").write_bytes(second)
    done = await run(
        None, "-s", node.address, "produce", "t", *flags.split(), "-i", str(good), "-i", str(bad)
    )
    assert (done.code, done.err.count("error")) == (1, 1)
    assert f"error: {bad}: line {line} " in done.err
    assert await stored(client) == []


async def test_a_file_and_a_pipe_stop_at_the_same_row_and_say_what_was_stored(node, client, tmp_path):
    content = b"id\titem\n" + b"1\t%01000d\n" % 1 * 1500 + b'2\t"Low"\n'
    (path := tmp_path / "rows").write_bytes(content)
    for topic, words, stdin in ("file", ("-i", str(path)), b""), ("pipe", (), content):
        await client.create_topic(topic)
        done = await run(None, "-s", node.address, "produce", topic, "-f", "csv", *words, stdin=stdin)
        assert (done.code, len(await stored(client, topic))) == (1, 1500)
        assert re.search("line 1502: .*\n.*--skip-lines 1501 .*\n1,500 records .* after line 1501", done.err)


async def test_a_pipe_stops_at_a_mistake_and_names_the_last_line_that_was_sent(node, client):
    await client.create_topic("t")
    process = await start(None, "-s", node.address, "produce", "t", "-f", "csv", "--key-field", "id")
    process.stdin.write(b"id,item\n1,tea\n")
    async with asyncio.timeout(30 * UNIT_S), client.consumer("t") as consumer:
        assert (await consumer.getone()).key == b"1", "a slow row is sent at once"
        _, err = await process.communicate(b"2,K\xf6ln\n")
    assert b"stdin: line 3 is not UTF-8" in err
    assert b"1 record acknowledged: t/0 offset 0; stopped after line 2" in err


async def test_keyed_lines_keep_their_partitions_and_order(node, client):
    await client.create_topic("t", partitions=3)
    keys = [None if at % 100 == 0 else b"k%d" % (at % 50) for at in range(3000)]
    lines = [(key + b"=" if key else b"") + b"%01000d\n" % at for at, key in enumerate(keys)]
    done = await run(None, "-s", node.address, "produce", "t", "-K", "=", "-T", "17", stdin=b"".join(lines))
    assert done.err.startswith("3,000 records acknowledged")
    records = await stored(client)
    assert sorted((int(each.value), each.key) for each in records) == list(enumerate(keys))
    assert all(each.partition == partition_of_key(each.key, 3) for each in records if each.key)
    assert {each.timestamp_ms for each in records} == {17}
    for partition in range(3):
        values = [each.value for each in records if each.partition == partition]
        assert values == sorted(values)


async def test_keyed_lines_obey_the_partition(node, client):
    await client.create_topic("t", partitions=3)
    words = "-s", node.address, "produce", "t", "-K", "=", "-Z", "-p"
    await run(None, *words, "2", stdin=b"a=1\nb=\nc=3\n")
    assert [(each.partition, each.value) for each in await stored(client)] == [
        (2, b"1"),
        (2, None),
        (2, b"3"),
    ]
    done = await run(None, *words, "3", stdin=b"a=1\nb=2\n")
    assert (done.code, done.err.count("t has partitions 0 to 2")) == (1, 1)
    assert "2 not acknowledged; stopped after line 2" in done.err


@pytest.mark.parametrize("flags", [(), ("-K", "=")])
async def test_only_the_line_above_the_topics_limit_is_skipped(node, client, flags):
    await run(None, "-s", node.address, "topic", "create", "t", "-c", "max_record_bytes=1KiB")
    done = await run(None, "-s", node.address, "produce", "t", *flags, stdin=b"a=1\nb=%2000d\nc=3\n" % 2)
    assert done.err.startswith("line 2: skipped: ")
    assert len(await stored(client)) == 2


@pytest.mark.parametrize(("offset", "printed"), [("0:2", "1 2"), ("1:9", "2 3"), ("0:-1", "1 2")])
async def test_a_range_accepts_exit(node, client, offset, printed):
    done = await run(None, "-s", node.address, "consume", "a", "-o", offset, "-e")
    assert (done.code, done.out.split(), done.err) == (0, printed.split(), "")


async def test_a_range_says_what_it_waits_for(node, client):
    process = await start(None, "-s", node.address, "consume", "a", "-o", "2:4")
    async with asyncio.timeout(30 * UNIT_S), client.producer() as producer:
        assert b"waiting for a/0 to grow from offset 3 to 4; -e" in await process.stderr.readline()
        await producer.send("a", b"4")
        assert await process.communicate() == (b"3\n4\n", b"")
