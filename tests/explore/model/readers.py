"""The ways to read a topic. Each reads, and returns a check for when the topic has been observed again.

The cleaner works meanwhile, so a reader has to give all that is readable afterwards, and nothing that was not
readable before. Those in WAITING read to the topic's end, so they wait for its open Kafka transactions.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from quorumlog.client import NoRecord, RecordNotYetReadable, RecordTrimmed
from quorumlog.node.service.records.cursor import Cursor
from quorumlog.proto.records_private_pb2 import ConsumeRecordsRequest
from tests.explore.model.oracle import COMMITTED, check_content

IDLE_MS = 300
PAGE = 2  # half of the largest batch, so that a page can end inside one


@dataclass
class Progress:
    """How far a group or a queue has come."""

    given: set = field(default_factory=set)
    passed: set = field(default_factory=set)  # gaps included: an undo may fill them later


async def read_backwards(log, topic, _directory):
    before = topic.present
    async with log.consumer(topic.name, reverse=True) as consumer:
        records = [record async for record in consumer]
    _check_order(records[::-1])
    return _between(topic, before, records, Progress())


async def read_in_group(log, topic, _directory):
    before, name, records = topic.readable, f"group-{topic.number}", []
    async with log.consumer(topic.name, group=name, on_gap=lambda *_: None, strict=False) as consumer:
        await log.configure_group(name, expires_after_ms=0)
        while (more := await consumer.getmany(IDLE_MS)) or not await consumer.assignment():
            records += more
    _check_order(records)
    return _between(topic, before, records, topic.progress.setdefault(name, Progress()))


async def read_as_queue(log, topic, _directory):
    before, name, records = topic.readable, f"queue-{topic.number}", []
    async with log.queue(topic.name, group=name, idle_ms=IDLE_MS) as queue:
        async for job in queue:
            records.append(job.record)
            await job.ack()
    await log.configure_group(name, expires_after_ms=0)
    return _between(topic, before, records, topic.progress.setdefault(name, Progress()))


async def read_new_table(log, topic, _directory):
    present = [each for each in topic.records if each.is_present]
    async with log.table(topic.name) as table:
        items = dict(await table.items())
    before = _newest(present)

    def check():
        after = _newest(each for each in topic.records if each.is_present)
        for key in {*items, *before}:
            assert items.get(key) in (before.get(key), after.get(key)), f"a new table is wrong about {key}"

    return check


async def read_stored_table(log, topic, directory):
    """It may keep values that were redacted, but it misses no write or deletion."""
    before = topic.present
    async with log.table(topic.name, store=directory / f"{topic.name}.db") as table:
        items = dict(await table.items())

    def check():
        assert items.keys() <= {record.key for record in topic.records}, f"a table has {list(items)}"
        for number, partition in enumerate(topic.partitions):
            committed = [each for each in partition.records if each.state == COMMITTED]
            for key in {record.key for record in partition.records} - {None}:
                allowed = set()
                for record in reversed([each for each in committed if each.key == key]):
                    allowed.add(record.value)
                    is_deletion = record.size is None and (record.is_key_redacted or not record.is_redacted)
                    if is_deletion or (record.is_present and (number, record.offset) in before):
                        break
                else:
                    allowed.add(None)
                assert items.get(key) in allowed, f"a stored table has {items.get(key)!r:.20} for {key}"

    return check


async def read_each_offset(log, name, partition, end):
    """Return what read() gives for each offset up to `end`, a record or an error's class; and the pages."""
    found, pages = [], []
    for offset in range(end + 1):
        try:
            found.append(await log.read(name, offset, partition=partition))
        except (NoRecord, RecordNotYetReadable, RecordTrimmed) as error:
            found.append(type(error))
    offset = found.count(RecordTrimmed)
    while not pages or pages[-1]:
        # A linearizable read goes through Records/Consume, and any other selects in the calling thread.
        consistency = "linearizable" if (end + len(pages)) % 2 else "session"
        pages.append(await log.read_many(name, offset, PAGE, partition=partition, consistency=consistency))
        offset = pages[-1].next_offset
    return found, pages


async def read_with_cursors(log, name):
    """Return the responses of a read of all partitions, each requested with the previous one's cursor."""
    responses = []
    while not (responses and responses[-1].caught_up):
        cursor, count = responses[-1].cursor if responses else "", 1 + len(responses) % PAGE
        request = ConsumeRecordsRequest(topic=name, all_partitions=True, cursor=cursor, max_records=count)
        responses.append(await log._connection.call(request))
    return responses


async def plan_trims(log, shown):
    """Return the plans of trims that keep a few records of each partition, by their number."""
    counts = {1, 2 + max(each.records for each in shown.partitions) // 3}
    return {count: await log.trim_topic(shown.name, -count, dry_run=True) for count in counts}


def check_last_records(partition, starts, place):
    """-N leaves the last N committed records, and all offsets after the first of them."""
    offsets = [each.offset for each in partition.present if each.state == COMMITTED]
    for count, start in starts.items():
        expected = offsets[-count] if count <= len(offsets) else partition.start
        assert start == expected, f"{place}: -{count} is offset {start}, with records at {offsets}"


def check_cursors(number, partition, responses, consumed, place):
    """Each cursor is after the records that were returned, and before all others, whatever gaps there are."""
    left = [(each.offset, each.value or b"") for each in consumed]
    for response in responses:
        got = [(each.offset, each.value) for each in response.records if each.partition == number]
        assert got == left[: len(got)], f"{place}: a cursor led to {[offset for offset, _ in got]}"
        del left[: len(got)]
        position = Cursor.parse(response.cursor).offsets[number]
        assert not left or position <= left[0][0], f"{place}: a cursor at {position} skips {left[0][0]}"
    assert (left, position) == ([], max(partition.stable_end, partition.start)), f"{place}: the last cursor"


def check_each_offset(partition, found, pages, consumed, place):
    """Reads by offset give the consumer's records, and for every other offset the right reason."""
    records = {each.offset: each for each in consumed}
    for offset, outcome in enumerate(found):
        expected = records.get(offset, NoRecord)
        if offset < partition.start:
            expected = RecordTrimmed
        elif offset >= partition.stable_end:
            expected = RecordNotYetReadable
        assert outcome == expected, f"{place}: read({offset}) gave {outcome!r:.99}, not {expected!r:.99}"
    expected = [consumed[first : first + PAGE] for first in range(0, len(consumed), PAGE)]
    offsets = [[each.offset for each in page] for page in pages]
    assert [page.records for page in pages] == [*expected, []], f"{place}: read_many() gave {offsets}"
    assert {page.end_offset for page in pages} == {partition.stable_end}, f"{place}: the pages' ends"
    assert pages[-1].next_offset == max(partition.stable_end, partition.start), f"{place}: the last page"


READERS = (read_backwards, read_in_group, read_as_queue, read_new_table, read_stored_table)
WAITING = (read_backwards, read_new_table, read_stored_table)


def _newest(records):
    return {each.key: each.value for each in records if each.state == COMMITTED and each.key is not None}


def _check_order(records):
    for partition in {record.partition for record in records}:
        offsets = [record.offset for record in records if record.partition == partition]
        assert offsets == sorted(offsets), f"partition {partition}: offsets {offsets}"


def _between(topic, before, records, progress):
    for each in records:
        check_content(topic.partitions[each.partition].records[each.offset], each)
    got = [(each.partition, each.offset) for each in records]

    def check():
        assert len(got) == len({*got}), f"{topic.name}: some of {got} came twice"
        extra, missed = {*got} - (before - progress.given), topic.readable - progress.passed - {*got}
        assert not extra, f"{topic.name}: {sorted(extra)} were given before, or were not readable"
        assert not missed, f"{topic.name}: {sorted(missed)} were left out"
        progress.given.update(got)
        for number, partition in enumerate(topic.partitions):
            progress.passed.update((number, offset) for offset in range(partition.stable_end))

    return check
