"""Encryption at rest on one node: no way into the log leaves a plain record, and every way out decrypts."""

from __future__ import annotations

import asyncio
from base64 import b64encode
from pathlib import Path

import grpc
import pytest

import quorumlog
from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.restorer import restore
from quorumlog.backup.target import open_target
from quorumlog.client import AsyncClient, InvalidRequest, ProducerRecord, UnknownOption
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.cleaner import cleaner
from quorumlog.node.config import key_source
from quorumlog.node.config.key_source import KeyCommand, KeyFile
from quorumlog.node.raft_group.proposals import proposal_of, results_of
from quorumlog.node.security import key_monitor
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.batch import decode_batch, encode_values
from quorumlog.proto.protocol import BATCH_BYTES_MAX
from quorumlog.storage.format.keyring import NO_KEYS, BadKeys, Keyring
from quorumlog.storage.format.offset_index import BatchRow
from tests.support.keys import NEW, OLD, files_with, id_of, write_keys
from tests.support.local_node import LocalNode
from tests.support.node.compaction import rewritten
from tests.support.node.fixtures import StartNode
from tests.support.waiting import until

SECRET = b"top-secret"


@pytest.fixture
def keys(tmp_path: Path) -> str:
    return write_keys(tmp_path / "keys", OLD, NEW)


@pytest.fixture
async def node(start_node: StartNode, keys: str) -> LocalNode:
    """A node with keys and a topic `t`. It rewrites nothing."""
    node = await start_node(encryption__key_file=keys, log__clean_mb_per_s="0")
    await node.topics.CreateTopic(service_pb2.CreateTopicRequest(name="t", partitions=1))
    return node


async def values(client: AsyncClient, topic: str) -> list[bytes | None]:
    async with client.consumer(topic, end="latest") as consumer:
        return [record.value async for record in consumer]


async def produce(node: LocalNode, *contents: bytes, key_id: int = 0) -> None:
    header, body = encode_values(contents, 1)
    header.key_id = key_id
    batch = service_pb2.TopicBatch(topic="t", header=header, body=body)
    await node.log.Produce(service_pb2.ProduceRequest(batches=[batch]))


async def fetch(node: LocalNode, *, as_stored: bool = False) -> service_pb2.FetchedBatch:
    (batch,) = (await node.log.Fetch(service_pb2.FetchRequest(topic="t", as_stored=as_stored))).batches
    return batch


async def test_no_way_into_the_log_leaves_a_plain_record(tmp_path: Path, keys: str) -> None:
    async with quorumlog.open_async(tmp_path / "log", settings={"encryption.key_file": keys}) as log:
        await log.create_topic("t")
        await log.create_topic("dead")
        async with log.producer() as producer:
            await producer.send("t", SECRET, key=SECRET, headers=[("name", SECRET)])
        async with log.transaction() as transaction:
            transaction.send("t", SECRET)
        assert await values(log, "t") == [SECRET] * 2
        async with log.queue("t", group="q", dead_letters="dead") as queue:
            job = await queue.next_job()
            assert job is not None
            await job.term("no")
            async with log.consumer("dead") as consumer:
                assert (await consumer.getone()).value == SECRET
    assert files_with(tmp_path / "log", b"dead")
    assert not any(files_with(tmp_path / "log", each) for each in (SECRET, OLD, b64encode(OLD)))


@pytest.mark.slow
@pytest.mark.parametrize("cleanup", ["delete", "compact"])
async def test_a_rewrite_encrypts_old_records_and_retires_keys(
    tmp_path: Path, keys: str, cleanup: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)
    path, settings = tmp_path / "log", {"encryption.key_file": keys}
    async with quorumlog.open_async(path) as log, log.producer() as producer:
        await log.create_topic("t", cleanup=cleanup)
        await log.create_topic("empty")
        await producer.send_records("t", [ProducerRecord(SECRET, key) for key in (b"a", b"b", b"a")])
    assert files_with(path, SECRET)
    async with quorumlog.open_async(path, settings=settings) as log:
        for key in (OLD, NEW):  # from segments to an archive file, then from that to another
            await log.use_key(id_of(key), rewrite=True)
            await rewritten(log)
            await until(lambda: not files_with(path, SECRET))
    write_keys(Path(keys), NEW)
    async with quorumlog.open_async(path, settings=settings) as log:
        await log.use_key("none", rewrite=True)
        await rewritten(log)
    async with quorumlog.open_async(path) as log:
        assert await values(log, "t") == [SECRET] * 3


@pytest.mark.slow
async def test_a_rewrite_goes_on_after_a_restore(
    tmp_path: Path, keys: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)
    settings, target = {"encryption.key_file": keys}, open_target(str(tmp_path / "backups"))
    stalled = {**settings, "log.clean_mb_per_s": "0"}
    async with quorumlog.open_async(tmp_path / "log", settings=stalled) as log, log.producer() as producer:
        await log.create_topic("t")
        await producer.send("t", SECRET)
        await log.use_key(id_of(NEW), rewrite=True)
        backup = await BackupMaker(ClusterReader(log), target, 0, lambda *_: None).make()
    restore(backup, target, tmp_path / "restored", "n1", backup.cluster, lambda *_: None)
    async with quorumlog.open_async(tmp_path / "restored", settings=settings) as log:
        await rewritten(log)
    write_keys(Path(keys), NEW)
    async with quorumlog.open_async(tmp_path / "restored", settings=settings) as log:
        assert await values(log, "t") == [SECRET]


@pytest.mark.slow
async def test_an_alarm_asks_for_a_rotation_until_it_has_happened(
    tmp_path: Path, keys: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)
    monkeypatch.setattr(key_monitor, "LOOK_S", 0.02)
    monkeypatch.setattr(key_monitor, "ROTATE_AT", 4)

    async def alarms_become(*expected: str) -> None:
        async with asyncio.timeout(30):
            while (await log.status()).nodes[0].alarms != expected:  # noqa: ASYNC110 - only the status tells
                await asyncio.sleep(0.02)

    settings = {"encryption.key_file": keys}
    async with quorumlog.open_async(tmp_path / "log", settings=settings) as log, log.producer() as producer:
        await log.create_topic("t")
        for _ in range(2):
            await producer.send("t", SECRET)
        await log.use_key(id_of(OLD), rewrite=True)  # encrypts both again
        await rewritten(log)
    async with quorumlog.open_async(tmp_path / "log", settings=settings) as log:
        await alarms_become("KEY_ROTATION_DUE")
        await log.use_key(id_of(NEW))
        await alarms_become()


async def test_a_node_without_the_key_neither_serves_nor_stores(node: LocalNode, keys: str) -> None:
    await produce(node, SECRET)
    node.node._key_monitor.stop()
    node.node._parts.raft_group.encryption.keyring = NO_KEYS
    for request in (fetch(node), produce(node, SECRET)):
        with pytest.raises(grpc.aio.AioRpcError, match=f"key {id_of(OLD)} is missing"):
            await request
    assert SECRET not in (await fetch(node, as_stored=True)).body
    assert not node.engine.log.quarantined


async def test_a_batch_that_a_change_of_key_overtakes_is_refused(node: LocalNode) -> None:
    raft_group = node.node._parts.raft_group
    header, body = encode_values([SECRET], 1)
    append = entry_pb2.Append(topic_id=raft_group.reader.topic("t").topic_id, batch=header)
    late = proposal_of(raft_group, [entry_pb2.Operation(append=append)], (body,))
    await node.cluster.UseKey(service_pb2.UseKeyRequest(key_id=id_of(NEW)))
    with pytest.raises(Refusal, match="key has just changed"):
        results_of((await raft_group.consensus.propose(late, 60)).result)


async def test_backups_and_consumers_share_no_response(node: LocalNode) -> None:
    await produce(node, SECRET)
    for as_stored in (True, False, True):
        batch = await fetch(node, as_stored=as_stored)
        assert (SECRET not in batch.body) == bool(batch.header.key_id) == as_stored


async def test_a_redacted_record_is_missing_from_the_stored_form_too(node: LocalNode) -> None:
    await produce(node, b"forget me", SECRET)
    async with AsyncClient(node.address) as client:
        await client.redact("t", 0, 0)
        assert await values(client, "t") == [SECRET]
    batch = await fetch(node, as_stored=True)
    assert SECRET not in batch.body
    row, body = Keyring([OLD]).decrypt(BatchRow.of(batch.header, 0, 0, 0, 0), batch.body)
    assert decode_batch(row.header(), body).values == [SECRET]


async def test_the_largest_batch_still_fits(node: LocalNode) -> None:
    await produce(node, *[bytes(BATCH_BYTES_MAX // 8 - 4)] * 8)
    assert len((await fetch(node)).body) == BATCH_BYTES_MAX


async def test_a_producer_cannot_claim_that_its_batch_is_encrypted(node: LocalNode) -> None:
    with pytest.raises(grpc.aio.AioRpcError, match="expected an unencrypted body"):
        await produce(node, SECRET, key_id=7)


@pytest.mark.parametrize("key_id", ["12345678", "00000000", "", b64encode(OLD).decode()])
async def test_an_unknown_key_is_refused(node: LocalNode, key_id: str) -> None:
    async with AsyncClient(node.address) as client:
        with pytest.raises(InvalidRequest, match=r"missing on n1|hexadecimal") as caught:
            await client.use_key(key_id)
    assert b64encode(OLD).decode() not in str(caught.value)


@pytest.mark.slow
async def test_a_broken_key_file_leaves_the_keys_in_force(
    node: LocalNode, keys: str, caplog: pytest.LogCaptureFixture
) -> None:
    write_keys(Path(keys))
    await until(lambda: "keeping the current keys" in caplog.text)
    await produce(node, SECRET)
    assert SECRET not in (await fetch(node, as_stored=True)).body


async def test_keys_come_from_a_command_that_is_not_shown(start_node: StartNode, keys: str) -> None:
    node = await start_node(encryption__key_command=f"TOKEN=hunter2 cat {keys} | tail -n 1")
    async with AsyncClient(node.address) as client:
        assert (await client.status()).nodes[0].key_ids == (id_of(NEW),)
        assert "hunter2" not in repr(await client.settings())


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ({KeyFile.setting: "/nowhere"}, "No such file"),
        ({KeyFile.setting: "/dev/null"}, "no key found"),
        ({KeyFile.setting: "/dev/zero"}, "at most"),
        ({KeyCommand.setting: "exit 3"}, "code 3"),
        ({KeyCommand.setting: "echo nonsense"}, "line 1"),
        ({KeyCommand.setting: "true", KeyFile.setting: "keys"}, "cannot be combined"),
    ],
)
def test_a_log_does_not_open_with_bad_keys(tmp_path: Path, settings: dict[str, str], problem: str) -> None:
    with pytest.raises(UnknownOption, match=problem):
        quorumlog.open(tmp_path / "log", settings=settings)


async def test_a_command_that_hangs_ends_with_its_children(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_source, "COMMAND_S_MAX", 0.1)
    with pytest.raises(BadKeys, match="timed out"):
        await KeyCommand("sleep 1000 | cat").load()
