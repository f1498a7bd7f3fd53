"""A store that fails delays nothing local and loses nothing; a damaged object is reported."""

import asyncio
from contextlib import suppress

import pytest

from quorumlog.node.cleaner import rewrite_process
from quorumlog.node.reading import remote_cache
from quorumlog.node.reading.selection import Isolation
from quorumlog.node.tiering import custody
from quorumlog.storage.errors import Corrupt, StoreUnavailable
from tests.support.tiered import NO_GRACE, value_of
from tests.support.waiting import until


async def select_first(tiered):
    reader = tiered.group.reader
    return await reader.select(reader.place("events", 0), 0, 1 << 20, Isolation.COMMITTED)


async def is_readable(tiered):
    try:
        return await select_first(tiered)
    except (StoreUnavailable, Corrupt):
        return False


@pytest.mark.long
@pytest.mark.parametrize("fault", ["down", "silent", "throttled", "denied"])
async def test_only_remote_reads_fail_during_an_outage(tiered, fault):
    await tiered.begin()
    await tiered.log.close()
    tiered.relay.fault = fault
    await tiered.open()
    with pytest.raises(StoreUnavailable, match=tiered.url):
        await select_first(tiered)
    await until(lambda: "TIERING_FAILED" in tiered.alarms and tiered.url in tiered.alarms)
    first = tiered.count
    await tiered.send(60)
    assert await tiered.read(start=first // 2) == tiered.expected(first)
    assert all(each.first_append_time_ms for each in await tiered.log.measure_topic("events"))
    await until(lambda: any(each.backlog_bytes for each in tiered.group.tiered_bytes.values()))
    assert tiered.is_local(b"<record %d>" % first)
    reading = asyncio.create_task(tiered.read())
    tiered.relay.fault = None
    assert await reading == tiered.expected()
    await tiered.uploaded()
    await until(lambda: not tiered.alarms)


@pytest.mark.long
async def test_one_hanging_request_does_not_stop_other_downloads(tiered):
    await tiered.begin()
    await tiered.send(120)  # a second file
    await tiered.uploaded()
    tiered.relay.fault, tiered.relay.only = "silent", f"{tiered.archived.files[0]:020}".encode()
    with pytest.raises(StoreUnavailable, match="no response"):
        await select_first(tiered)
    store, files = tiered.group.reader.store, tiered.group.log.archive.files_of
    (topic_id,) = tiered.group.machine.archives.topics
    other = files(topic_id).summaries[tiered.archived.files[1]].remote

    def is_open():
        with suppress(StoreUnavailable):
            return tiered.group.log.archive.open_remote(other)

    await until(is_open)
    await until(lambda: store.pending == 1)  # a download ends a little after its file can be read


async def test_a_file_stays_local_if_its_upload_is_not_confirmed(tiered):
    await tiered.begin()
    remote, first = tiered.archived.remote, tiered.count
    tiered.relay.fault, tiered.relay.methods = "unanswered", (b"PUT",)
    tiered.relay.only = b".data"
    await tiered.send(100)
    await until(
        lambda: "TIERING_FAILED topic events" in tiered.alarms and len(tiered.versions()) > len(remote)
    )
    assert tiered.is_local(b"<record %d>" % first)
    await tiered.send(60)  # the list changes, so the next upload has another name
    await tiered.log.close()
    tiered.relay.fault = None
    await tiered.open()
    await tiered.uploaded()
    await tiered.log.close()
    await tiered.open(**NO_GRACE)  # a new leader audits the folder
    await until(lambda: len(tiered.versions()) == len(tiered.archived.remote))
    assert await tiered.read() == tiered.expected()


@pytest.mark.parametrize("damage", ["missing", "flipped", "truncated"])
@pytest.mark.sample(3)
async def test_a_damaged_object_raises_an_alarm_until_it_is_restored(tiered, damage):
    await tiered.begin()
    client = tiered.seaweed.client
    (key,) = (key for key, _ in tiered.versions() if f"{tiered.archived.files[0]:020}" in key)
    place = {"Bucket": tiered.bucket, "Key": key}
    content = client.get_object(**place)["Body"].read()
    if damage == "missing":
        client.delete_object(**place)
    else:
        client.put_object(
            **place, Body=content[:-9] if damage == "truncated" else content.replace(b"<r", b"<R")
        )
    with pytest.raises(Corrupt, match=key):
        await select_first(tiered)
    await until(
        lambda: tiered.alarms.startswith(
            f"OBJECT_DAMAGED s3://{tiered.bucket}/{key} (topic events, offsets 0 to"
        )
    )
    assert list((await tiered.log.compare_replicas()).archive_damage["n1"]) == [f"s3://{tiered.bucket}/{key}"]
    client.put_object(**place, Body=content)
    await until(lambda: not tiered.alarms)
    await until(lambda: is_readable(tiered))
    assert await tiered.read() == tiered.expected()


async def test_a_missing_object_is_noticed_without_a_reader_and_can_be_trimmed(tiered, monkeypatch):
    monkeypatch.setattr(custody, "AUDIT_S", 0.2)
    await tiered.begin()
    for key, _ in tiered.versions():
        tiered.seaweed.client.delete_object(Bucket=tiered.bucket, Key=key)
    tiered.seaweed.client.put_object(Bucket=tiered.bucket, Key="tiered/notes.txt", Body=b"not ours")
    await until(lambda: "OBJECT_DAMAGED" in tiered.alarms)
    await tiered.trim(tiered.count // 2 - 1)
    await until(lambda: not tiered.alarms)
    assert await tiered.read() == tiered.expected(tiered.count - 2)
    assert "tiered/notes.txt" in tiered.keys("")


@pytest.mark.long
async def test_an_audit_that_alone_fails_raises_an_alarm(tiered, monkeypatch):
    monkeypatch.setattr(custody, "AUDIT_S", 0.2)
    await tiered.begin()
    folder = tiered.group.machine.object_folder.hex()
    tiered.relay.fault, tiered.relay.only = "denied", f"{folder}%2F&".encode()  # the listing of all objects
    await until(lambda: "TIERING_FAILED" in tiered.alarms)
    assert not tiered.custody.keeper.problem
    tiered.relay.fault = None
    await until(lambda: not tiered.alarms)


@pytest.mark.long
async def test_verify_does_not_pass_while_the_store_is_down(tiered):
    await tiered.begin()
    tiered.relay.fault = "down"
    assert not (await tiered.log.compare_replicas()).equal


@pytest.mark.long
async def test_remote_reads_take_no_space_on_a_full_disk(tiered, monkeypatch):
    await tiered.begin()
    monkeypatch.setattr(type(tiered.group.log), "free_bytes", 0)
    monkeypatch.delattr(remote_cache, "spool")
    assert await tiered.read() == tiered.expected()


@pytest.mark.long
async def test_the_cache_is_bounded_and_forgets_a_replaced_file(tiered, monkeypatch):
    monkeypatch.setattr(remote_cache, "CACHE_BYTES", 200_000)
    monkeypatch.setattr("quorumlog.node.cleaner.transfers.STEP_BYTES", 70_000)
    await tiered.begin(partitions=1, count=150)
    cache, sizes = tiered.group.reader.remote, []
    async with tiered.log.consumer("events", end="latest") as consumer:
        async for each in consumer:
            assert each.value == value_of(each.offset)
            sizes.append(cache.size_bytes)
    assert 0 < max(sizes) <= 200_000 < tiered.archived.remote_bytes
    assert tiered.group.reader.store.downloaded_bytes <= tiered.archived.remote_bytes
    await tiered.log.delete_topic("events")
    await until(lambda: not cache.size_bytes)


@pytest.mark.long
@pytest.mark.parametrize("partitions", [1, 6])
async def test_a_replay_drops_its_blocks_unless_other_partitions_share_them(tiered, monkeypatch, partitions):
    await tiered.log.close()
    await tiered.open(**{"log.segment_bytes": "16MiB"})
    await tiered.log.set_setting("tiering.bucket", tiered.url)
    await tiered.log.create_topic("events", partitions, local_retention_bytes=1)
    async with tiered.log.producer() as producer:
        for number in range(72):
            await producer.send("events", value_of(number, 900_000), partition=number % partitions)
    await until(lambda: any(x.remote_bytes > 45e6 for x in tiered.group.tiered_bytes.values()))
    monkeypatch.setattr(remote_cache, "KEEP_S", 3600)
    for partition in range(partitions):
        async with tiered.log.consumer("events", partitions=[partition], end="latest") as consumer:
            assert len([each async for each in consumer]) == 72 // partitions
    reader = tiered.group.reader
    assert reader.store.downloaded_bytes <= tiered.archived.remote_bytes
    assert (reader.remote.size_bytes < 24 << 20) == (partitions == 1)


@pytest.mark.long
async def test_a_failed_upload_is_not_repeated_until_the_store_responds(tiered, monkeypatch):
    await tiered.begin()
    uploads, run = [], rewrite_process.run_rewrites

    def counted(log, orders, bytes_per_s):
        uploads.extend(order for order in orders[:1] if order.uploads_to)
        return run(log, orders, bytes_per_s)

    monkeypatch.setattr(rewrite_process, "run_rewrites", counted)
    tiered.relay.fault = "denied"
    await tiered.send(60)
    await until(lambda: "TIERING_FAILED" in tiered.alarms)
    tiered.relay.requests.clear()
    await until(lambda: len(tiered.relay.requests) > 20)  # the checks of the bucket
    assert len(uploads) <= 1
    tiered.relay.fault = None
    await tiered.uploaded()
