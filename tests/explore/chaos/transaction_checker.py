"""Which guarantees of Kafka transactions a history breaks. Pure; the simulation uses it too.

    lost              a read skipped a committed record, or a committed consumer offset is missing
    duplicated        a record has two offsets
    diverged          an offset has two values
    aborted_read      a record or consumer offset was read, but its commit had failed or was not yet requested
    torn              only a part of a transaction took effect
    zombie            a fenced instance committed
    wrong_response    a failed write has an offset, or a correct request got a fatal error

A commit without a known outcome counts as committed if any part of it was read. As in Kafka, the records of
different transactions may interleave.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import defaultdict

from tests.explore.chaos.history import Outcome

KINDS = "lost", "duplicated", "diverged", "aborted_read", "torn", "zombie", "wrong_response"
COMPACTED = "transactions-compacted"
TOPICS = {"transactions": 2, COMPACTED: 1}
PLACES = [(topic, number) for topic, count in TOPICS.items() for number in range(count)]


def check(transactions, reads):
    """Yield the kind and the description of each violation."""
    owners = {value: each for each in transactions for value in each.records}
    committed = {each.name for each in transactions if each.outcome is Outcome.OK}
    for read in reads:
        for value in read.records.values():
            if (owner := owners.get(value)) and owner.outcome is not Outcome.FAIL:
                committed.add(owner.name)
            if not owner or owner.outcome is Outcome.FAIL or read.ended_s < owner.commit_s:
                yield "aborted_read", f"{read.reader} read {value} at {read.ended_s:.3f}: {_fate(owner)}"
    for each in transactions:
        if each.problem:
            yield "wrong_response", f"{each.name}: {each.problem}"
        if each.outcome is Outcome.OK and each.commit_s == math.inf:
            yield "zombie", f"{each.name} committed after another instance had started"
    yield from _offsets(transactions, committed)
    yield from _positions(transactions, reads)
    yield from _omissions(transactions, reads, committed)


def _fate(transaction):
    if transaction is None:
        return "nobody sent it"
    return f"commit requested at {transaction.commit_s:.3f}, outcome {transaction.outcome}"


def _offsets(transactions, committed):
    """A live instance starts from the offset of the last commit. Adds such transactions to `committed`."""
    by_number = {(each.transactional_id, each.number): each for each in transactions}
    for each in transactions:
        if each.position >= 0:
            source = by_number.get((each.transactional_id, each.position))
            if source and source.outcome is not Outcome.FAIL:
                committed.add(source.name)
            else:
                yield "aborted_read", f"{each.name} fetched the offset {each.position}: {_fate(source)}"
    newest = {}
    for _, each in sorted(by_number.items()):
        is_live = each.outcome is Outcome.OK or any(offset >= 0 for _, _, offset, _ in each.records.values())
        last = newest.get(each.transactional_id)
        if is_live and last and each.position < last.number:
            yield _omission(last), f"{each.name} fetched the offset {each.position}, after {last.name}"
        if each.has_offset and each.name in committed:
            newest[each.transactional_id] = each


def _positions(transactions, reads):
    """All acknowledgements and reads agree on which record has which offset."""
    seen = [((t, p, at), value) for each in transactions for value, (t, p, at, _) in each.records.items()]
    seen += [((*read.place, at), value) for read in reads for at, value in read.records.items()]
    values, positions = {}, {}
    for position, value in dict.fromkeys(seen):
        if position[2] < 0:
            continue
        if values.setdefault(position, value) != value:
            yield "diverged", f"{position} has {values[position]} and {value}"
        if positions.setdefault(value, position) != position:
            yield "duplicated", f"{value} is at {positions[value]} and {position}"


def _omissions(transactions, reads, committed):
    """A read has every committed record in its range, unless compaction may have removed it."""
    required, newest = defaultdict(list), defaultdict(int)
    for each in transactions:
        for value, (topic, partition, offset, key) in each.records.items():
            if each.name in committed:
                required[topic, partition].append((offset, value, key, each))
            if topic == COMPACTED and each.outcome is not Outcome.FAIL:
                newest[topic, key] = max(newest[topic, key], offset)
    for records in required.values():
        records.sort()
    for read in reads:
        records = required[read.place]
        in_range = records[bisect_left(records, (read.start,)) : bisect_left(records, (read.end,))]
        for offset, value, key, owner in in_range:
            if offset not in read.records and offset >= newest[read.topic, key]:
                yield _omission(owner), f"{read.reader} missed {value} at {offset} of {read.place}"


def _omission(transaction):
    return "lost" if transaction.outcome is Outcome.OK else "torn"
