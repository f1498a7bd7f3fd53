"""Chooses the partitions of a transaction's records and key guards, and checks that they agree. No I/O.

A key guard watches one partition. If the key's record goes to another, the guard always holds, and two
writers that have read the same state both commit.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from copy import copy
from typing import TypeAlias

from quorumlog.client.base.arguments import shown
from quorumlog.client.base.errors import InvalidRequest
from quorumlog.client.connection.layout import PartitionCount
from quorumlog.client.producer.partitioner import PartitionChoice
from quorumlog.client.transaction.content import Content, Sent
from quorumlog.proto.service_pb2 import TransactGuard

_Key: TypeAlias = tuple[str, bytes | None]  # a topic, and a record's key


def is_unplaced(guard: TransactGuard) -> bool:
    """Return whether a guard has a key, and its partition is still to be chosen."""
    return _watches_partition(guard) and not guard.HasField("partition")


def _watches_partition(guard: TransactGuard) -> bool:
    """Return whether a guard is on a key in one partition. One on its newest record covers all of them."""
    return guard.HasField("key") and not guard.HasField("newest")


def placement(
    content: Content, choice: PartitionChoice, counts: Mapping[str, PartitionCount]
) -> tuple[Sequence[int], Sequence[TransactGuard]]:
    """Return each record's partition, and the guards with theirs. Raises InvalidRequest."""
    records = content.records
    partitions = [
        choice.choose(sent.topic, sent.record.key, sent.partition, counts[sent.topic]) for sent in records
    ]
    written: dict[_Key, set[int]] = {
        (guard.topic, guard.key): set() for guard in content.guards if _watches_partition(guard)
    }
    if not written:
        return partitions, content.guards
    guarded = [
        (sent, partition)
        for sent, partition in zip(records, partitions, strict=True)
        if (sent.topic, sent.record.key) in written
    ]
    for sent, partition in guarded:
        written[sent.topic, sent.record.key].add(partition)
    guards = [
        _placed(guard, written[guard.topic, guard.key], choice, counts[guard.topic])
        if is_unplaced(guard)
        else guard
        for guard in content.guards
    ]
    _check_covered(guarded, guards)
    return partitions, guards


def _placed(
    guard: TransactGuard, written: set[int], choice: PartitionChoice, count: PartitionCount
) -> TransactGuard:
    """Return the guard for the partition that gets its key: in this transaction, or else by default."""
    if len(written) > 1:
        problem = f"the key {shown(guard.key)} is sent to several partitions of {guard.topic}"
        raise InvalidRequest(f"expect_unchanged(): {problem}, so its guard needs a `partition`")
    placed = copy(guard)
    placed.partition = min(written) if written else choice.choose(guard.topic, guard.key, None, count)
    placed.topic_id, placed.partition_count = count.layout
    return placed


def _check_covered(guarded: Sequence[tuple[Sent, int]], guards: Sequence[TransactGuard]) -> None:
    """Raise InvalidRequest if the partitioner has sent a guarded key to a partition without its guard."""
    covered = {
        (guard.topic, guard.partition, guard.key if guard.HasField("key") else None)  # None: all keys
        for guard in guards
        if guard.HasField("partition")
    }
    for sent, partition in guarded:
        key = sent.record.key
        if sent.partition is None and covered.isdisjoint(
            (sent.topic, partition, each) for each in (key, None)
        ):
            problem = f"the key {shown(key)} goes to {sent.topic}/{partition}, unlike its guard"
            raise InvalidRequest(
                f"expect_unchanged(): {problem}",
                hint="omit the guard's `partition`, or pass the same one to send()",
            )
