"""Finds the copies that queues and process() have made of records, for their redaction.

Those are dead letters, and the delayed jobs that wait in a hidden topic; see proto/delays.py.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Iterable, Mapping
from functools import partial
from typing import Final

from quorumlog.node.base.yield_budget import yield_now
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.reserved_topics import queue_id_of, timed_topic_id
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import Isolation, TopicPartition, ignore_lost
from quorumlog.node.service.group.queue.records import read_batches
from quorumlog.proto import dead_letters, delays
from quorumlog.proto.batch import ENCODING_MERGED
from quorumlog.proto.dead_letters import Origin
from quorumlog.proto.records_pb2 import Record

_READ_BYTES: Final = 64 * 1024
_ORIGIN_HEADERS: Final = dead_letters.TOPIC_HEADER, delays.TOPIC_HEADER


def topics_with_hidden_jobs(machine: LogMachine) -> list[Topic]:
    """Return the hidden topics that can have delayed jobs of any other topic."""
    return [each for each in machine.topics if queue_id_of(each) and not timed_topic_id(each)]


def topics_with_letters(machine: LogMachine) -> list[Topic]:
    """Return the topics that can have dead letters of any other topic."""
    return _letter_topics(machine, machine.groups.active())


def is_copy_from(topic: str, record: Record) -> bool:
    """Return whether a record was copied from a topic of this name, directly or not.

    A dead letter's own dead letter has the headers of both, so it is found even if the first one is gone.
    """
    name = topic.encode()
    return any(each.name in _ORIGIN_HEADERS and each.value == name for each in record.headers)


def _letter_topics(machine: LogMachine, queues: Iterable[Group]) -> list[Topic]:
    of_queues = {each.settings.dead_letters for each in queues}  # a topic is marked only from level 8 on
    return [each for each in machine.topics if each.has_dead_letters or each.topic_id in of_queues]


async def appended_ms(raft_group: RaftGroup, place: TopicPartition, offset: int) -> int:
    """Return a time before which no record from this offset on was appended."""
    if offset >= place.partition.start_offset:
        selected = await raft_group.reader.select(place, offset, 1, Isolation.STORED, on_lost=ignore_lost)
        for _, row in selected.located[:1]:
            if row.base_offset <= offset and row.encoding != ENCODING_MERGED:  # that has its last time
                return row.append_time_ms
    return place.topic.created_ms


async def dead_letters_of(
    raft_group: RaftGroup, topic: Topic, offsets: Mapping[int, Collection[int]], since_ms: int
) -> AsyncIterator[tuple[TopicPartition, list[int]]]:
    """Yield the offsets of the dead letters of a topic's records, which are given by partition.

    It reads all dead letters that were appended from `since_ms` on. Raises the errors of Reader.
    """
    machine = raft_group.machine
    for letters in _letter_topics(machine, machine.groups.queues_of(topic.topic_id)):
        for number, partition in enumerate(letters.partitions[:]):
            place, end = TopicPartition(letters, number), partition.stable_offset
            spared = partial(raft_group.reader.spared, letters)  # a dead letter can be a job, too
            if spared().stored_start(number) == end or machine.topics.with_id(letters.topic_id) is None:
                continue
            first, _ = await raft_group.lookups.offset_at_time(place, since_ms)
            first = first if first > partition.start_offset else 0
            while (first := spared().next_stored(number, first)) < end:
                batches, first = await read_batches(raft_group, place, range(first, end), _READ_BYTES)
                found = [
                    batch.offset(position)
                    for batch in batches
                    for position, headers in batch.columns.headers.items()
                    if (origin := Origin.of(headers))
                    and origin.topic == topic.name
                    and origin.offset in offsets.get(origin.partition, ())
                ]
                if found:
                    yield place, found
                await yield_now()
