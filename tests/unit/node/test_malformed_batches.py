"""A stored batch that has a valid checksum but cannot be decoded: it can be redacted, and blocks nothing."""

import asyncio
import json
import subprocess
import sys
from pathlib import Path

import pytest

import quorumlog
from quorumlog.backup.target import DirectoryTarget
from quorumlog.client import AsyncClient, InvalidRequest, UnreadableBatch
from quorumlog.local.addresses import free_addresses, with_kafka
from quorumlog.node import verify
from quorumlog.node.cleaner import cleaner, planner
from quorumlog.node.raft_group.proposals import proposal_of, propose_one, results_of
from quorumlog.proto import batch_pb2, codec, entry_pb2
from quorumlog.proto.batch import ENCODING_COLUMNS, ENCODING_KAFKA
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.dead_letters import UNREAD_HEADER
from quorumlog.proto.extras import MissingExtra
from quorumlog.proto.kafka import compression, records
from quorumlog.proto.protocol import BATCH_BYTES_MAX
from quorumlog.raft.maintenance import archive_keeper
from tests.support.backups import back_up
from tests.support.embedded.cleaning import group_of, is_on_disk, send, values
from tests.support.kafka.wire import Wire, values_of
from tests.support.keys import NEW, OLD, id_of, write_keys
from tests.support.node.compaction import rewritten
from tests.support.node.http import ask
from tests.support.waiting import until

SECRET = b"MALFORMED-SECRET"


def stored(body, encoding=ENCODING_COLUMNS, **fields):
    """Return the header and body of a batch that claims two records."""
    fields |= {"count": 2, "span": 2, "body_crc32c": crc32c(body), "body_size": len(body)}
    return batch_pb2.BatchHeader(encoding=encoding, **fields), body


def kafka(payload, kind=compression.NONE):
    return stored(records.HEAD.pack(kind, 1, 0, 0, -1, -1, -1, 2) + payload, ENCODING_KAFKA)


def record(delta, value=SECRET):
    return records.encode_record(0, delta, b"ada", value)


def large(size):
    packed = compression.compress(compression.ZSTD, record(0) + record(1, bytes(size)))
    return kafka(packed, compression.ZSTD)


TRUNCATED = kafka(record(0) + record(1)[:-3])
KINDS = {
    "truncated": lambda: TRUNCATED,
    "offset deltas": lambda: kafka(record(0) + record(50)),
    "gzip": lambda: kafka(SECRET, compression.GZIP),
    "too large": lambda: large(records.UNPACKED_BYTES_MAX),
    "native": lambda: stored(b"\xff" + SECRET),
    "native zstd": lambda: stored(SECRET, codec=batch_pb2.CODEC_ZSTD),
}


@pytest.fixture(autouse=True)
def _eager(monkeypatch):
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)
    monkeypatch.setattr(archive_keeper, "POLL_S", 0.02)
    monkeypatch.setattr(planner, "COMPACT_BYTES", 1)


@pytest.fixture
async def log(tmp_path):
    async with quorumlog.open_async(tmp_path / "log") as log:
        yield log


async def fill(client, group, batch=TRUNCATED, **settings):
    """Store `batch` unchecked at offsets 1 and 2, between two records of one key."""
    topic, (header, body) = await client.create_topic("orders", **settings), batch
    await send(client, b"first", key=b"ada")
    append = entry_pb2.Operation(append=entry_pb2.Append(topic_id=topic.topic_id, batch=header))
    results_of((await group.consensus.propose(proposal_of(group, [append], (body,)), 5.0)).result)
    await send(client, b"last", key=b"ada")
    return topic


async def contents(client):
    """Return the values of the records, and the bodies of the malformed batches, by offset."""
    found = {}
    async with client.consumer("orders", end="latest") as consumer:
        while not consumer.finished:
            try:
                found |= {each.offset: each.value for each in await consumer.getmany()}
            except UnreadableBatch as error:
                found[error.offset] = error.raw
    return found


async def cli(node, *arguments):
    command = [Path(sys.executable).with_name("quorumlog"), "-s", node.address, *arguments]
    return await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, timeout=60)


async def test_redacting_a_key_warns_of_a_batch_that_it_cannot_search(log, caplog):
    await fill(log, group_of(log))
    assert await log.redact_key("orders", b"ada") == 2
    assert caplog.text.count("run `quorumlog redact orders 0 1`") == 1
    assert list(await contents(log)) == [1]


@pytest.mark.parametrize("kind", KINDS)
async def test_redacting_one_offset_hides_the_whole_batch(log, kind, caplog):
    await fill(log, group_of(log), KINDS[kind]())
    with pytest.raises(UnreadableBatch, match=r"orders/0: records 1 to 2 .*quorumlog redact orders 0 1"):
        await values(log)
    page = await log.read_many("orders", 0, 9)
    assert ([each.value for each in page], page.next_offset) == ([b"first"], 1)
    with pytest.raises(UnreadableBatch) as raised:
        await log.read("orders", 2)
    assert (raised.value.offset, raised.value.next_offset) == (1, 3)
    await log.redact("orders", 0, 2)
    assert "orders/0: redacted the whole malformed batch at offsets 1 to 2" in caplog.text
    assert await contents(log) == {0: b"first", 3: b"last"}
    async with log.table("orders") as table:
        assert await table.get(b"ada") == b"last"
    async with log.queue("orders", group="workers") as queue:
        assert {(await queue.next_job()).record.offset for _ in range(2)} == {0, 3}


@pytest.mark.slow
@pytest.mark.parametrize("start", [0, 2], ids=["whole", "partly trimmed"])
@pytest.mark.parametrize("cleanup", ["delete", "compact"])
async def test_a_redacted_batch_is_erased_from_disk(log, tmp_path, cleanup, start, caplog):
    await fill(log, group_of(log), cleanup=cleanup)
    await log.trim_topic("orders", start)
    await log.redact("orders", 0, 1)
    assert "the whole malformed batch" in caplog.text
    await until(lambda: not is_on_disk(tmp_path, SECRET))
    assert b"last" in await values(log)


@pytest.mark.slow
async def test_a_partial_redaction_by_an_earlier_release_finishes(log, tmp_path):
    topic = await fill(log, group_of(log))
    await log.trim_topic("orders", 2)
    redact = entry_pb2.Redact(topic_id=topic.topic_id, offsets=[1])
    await propose_one(group_of(log), entry_pb2.Operation(redact=redact), 5.0)
    assert await values(log) == [b"last"]
    await until(lambda: not is_on_disk(tmp_path, SECRET))


async def test_redacting_a_key_retains_the_batch_and_warns(log, caplog):
    await fill(log, group_of(log), cleanup="compact")
    await log.redact("orders", 0, 3)
    assert "quorumlog redact orders 0 1" in caplog.text
    assert await contents(log) == {1: TRUNCATED[1]}


async def test_a_kafka_record_above_the_native_limit_is_not_malformed(log):
    await fill(log, group_of(log), large(BATCH_BYTES_MAX + 1))
    await log.redact("orders", 0, 2)
    assert await contents(log) == {0: b"first", 1: SECRET, 3: b"last"}


async def test_a_batch_whose_codec_is_missing_is_not_malformed(log, monkeypatch):
    def missing():
        raise MissingExtra("zstandard is not installed")

    await fill(log, group_of(log), large(10))
    monkeypatch.setattr(codec, "zstandard_module", missing)
    with pytest.raises(InvalidRequest, match="zstandard is not installed"):
        await log.redact("orders", 0, 2)


@pytest.mark.slow
async def test_compaction_and_key_rotation_carry_the_batch_unchanged(tmp_path):
    settings = {"encryption.key_file": write_keys(tmp_path / "keys", OLD, NEW)}
    async with quorumlog.open_async(tmp_path / "log", settings=settings) as log:
        await fill(log, group_of(log), cleanup="compact")
        await log.use_key(id_of(NEW), rewrite=True)
        await rewritten(log)
        await until(lambda: any(each.alone_before for each in group_of(log).machine.archives.topics.values()))
        assert await contents(log) == {1: TRUNCATED[1], 3: b"last"}
    assert verify.main([str(tmp_path / "log")]) == 0


async def test_a_queue_fails_only_the_jobs_of_the_batch(log):
    await fill(log, group_of(log))
    await log.create_topic("dead")
    queue = log.queue("orders", group="workers", max_attempts=1, dead_letters="dead", concurrency=10)
    async with asyncio.timeout(20), queue, log.consumer("dead") as dead:
        assert {(await queue.next_job()).record.offset for _ in range(2)} == {0, 3}
        assert [(await dead.getone()).headers[-1][0] for _ in range(2)] == [UNREAD_HEADER] * 2


@pytest.mark.slow
async def test_restoring_a_topic_skips_the_batch_and_reports_it(node, tmp_path):
    async with AsyncClient(node.address) as client:
        await fill(client, node.raft_group)
        await back_up(client, DirectoryTarget(tmp_path / "backup"))
        await client.delete_topic("orders")
        for more in (), ("--resume",):
            done = await cli(node, "restore", tmp_path / "backup", "--topic", "orders", "-ojson", *more)
            assert done.stderr.count("orders/0: skipped the malformed batch at offsets 1 to 2") == 1
            assert (done.returncode, json.loads(done.stdout)["skipped_records"]) == (1, 2)
            assert await values(client) == [b"first", b"last"]


@pytest.mark.slow
async def test_copy_and_kafka_consumers_continue_after_the_suggested_command(start_node):
    def fetch():
        with Wire(address) as wire:
            return values_of(wire.fetch("orders", 1))

    address = with_kafka(free_addresses(1))[0].kafka
    node = await start_node(kafka__listen=address)
    copy = "copy", node.address, "orders", "--as", "again"
    async with AsyncClient(node.address) as client:
        await fill(client, node.raft_group)
        assert "quorumlog redact orders 0 1" in (await cli(node, *copy)).stderr
        done = await cli(node, "redact", "orders", "0", "1", "--yes")
        assert "redacted the whole malformed batch at offsets 1 to 2" in done.stderr
        assert (await cli(node, *copy)).returncode == 0
        assert await client.end_offsets("again") == {0: 2}
    assert await asyncio.to_thread(fetch) == [b"last"]


@pytest.mark.parametrize("order", ["oldest", "newest"])
async def test_the_status_page_counts_it_in_a_search_for_a_key(start_node, order):
    node = await start_node(http__listen="127.0.0.1:0")
    async with AsyncClient(node.address) as client:
        await fill(client, node.raft_group)
    page = await ask(node, f"/topics/orders/records?key=ada&order={order}")
    assert (sorted(each["offset"] for each in page["records"]), page["unreadable"]) == ([0, 3], 2)
