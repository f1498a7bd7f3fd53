"""Programs that make transactions, and what becomes of their records.

T1, T4  the records of a transaction are in one entry, or nowhere; its condition held there
T3      what the client says of a transaction is so: its places, its outcome after a lost answer
T6      a relay that is killed anywhere, or goes on beside its successor, loses and repeats no row
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from quorumlog.client.base import errors
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.transaction.transaction import AsyncTransaction
from quorumlog.node.machine.result import Transacted
from quorumlog.proto import entry_pb2
from tests.explore.simulation.loop import SimulatedLoop
from tests.explore.simulation.program import Program

if TYPE_CHECKING:
    from tests.explore.simulation.cluster import Cluster


class Teller:
    """Moves money, so to speak: records for several partitions at once, some on a condition."""

    def __init__(self, cluster: Cluster, name: str, topic: str, partitions: int, rate: float) -> None:
        self._program = Program(cluster, name)
        self._history = cluster.history
        self._random = self._program.random
        self._topic = topic
        self._partitions = partitions
        self._rate = rate
        self._number = 0
        self._ends: dict[int, int] = {}  # the partitions' ends, as it knows them
        self._is_working = True
        self.done = False
        self._program.loop.spawn(self._work())

    def finish(self) -> None:
        """Begin nothing new."""
        self._is_working = False

    async def _work(self) -> None:
        while self._is_working:
            await asyncio.sleep(self._random.expovariate(self._rate))
            if self._is_working:
                await self._transact()
        self.done = True

    async def _transact(self) -> None:
        self._number += 1
        places = self._random.sample(range(self._partitions), self._random.randint(1, self._partitions))
        values = [b"%s-%d/%d;" % (self._program.name.encode(), self._number, place) for place in places]
        guarded = self._random.random() < 0.3
        end = self._ends.get(places[0], 0)
        for value in values:
            self._history.sends(value)
        self._history.transactions.begins(values, end if guarded else None)
        transaction: AsyncTransaction[bytes, bytes] = self._program.client.transaction(
            timeout_ms=self._random.choice((300, 2_000, 10_000))
        )
        patience_s = self._random.choice((0.01, 1.0, 60.0))
        try:
            async with asyncio.timeout(patience_s), transaction:
                for place, value in zip(places, values, strict=True):
                    transaction.send(self._topic, value, partition=place)
                if guarded:
                    transaction.expect_end(self._topic, places[0], end)
        except errors.GuardFailed as error:
            self._ends[places[0]] = int(error.metadata["actual"])
        except (QuorumlogError, TimeoutError) as error:
            self._check(error)
        await self._settle(transaction, values)

    async def _settle(self, transaction: AsyncTransaction[bytes, bytes], values: Sequence[bytes]) -> None:
        while True:
            try:
                is_applied = await transaction.outcome()
            except QuorumlogError as error:
                self._check(error)
                await asyncio.sleep(0.1)
            else:
                break
        self._history.transactions.ended(values, applied=is_applied)
        if not is_applied:
            return
        try:
            records = transaction.result.records
        except errors.InvalidRequest:  # only the outcome is known
            return
        for value, record in zip(values, records, strict=True):
            if record.offset >= 0:
                self._history.appended_at(self._topic, record.partition, record.offset, value)
                self._ends[record.partition] = record.offset + 1

    def _check(self, error: Exception) -> None:
        """Only what passes may go wrong: the nodes' faults."""
        is_passing = isinstance(error, TimeoutError | errors.Unsupported | errors.DeliveryTimeout)
        if not is_passing and not getattr(error, "retriable", False):
            self._program.cluster.fail(f"{self._program.name}: {error!r}")


class Relay:
    """A database's rows, and the processes that send them to the log, one after the other."""

    def __init__(self, cluster: Cluster, name: str, topic: str, partitions: int, rate: float) -> None:
        self.name = name
        self._cluster = cluster
        self._topic = topic
        self._partitions = partitions
        self._rate = rate
        self._random = random.Random(cluster.random.random())
        self._rows = 0  # written so far
        self._is_working = True
        self._loop = SimulatedLoop(cluster.events)  # the database's, and its operator's
        cluster.loops.append(self._loop)
        self._program = Program(cluster, name)
        self._program.loop.spawn(self._relay(self._program))
        self._loop.spawn(self._write())
        self._loop.spawn(self._replace())

    @property
    def done(self) -> bool:
        """Is every row in the log?"""
        return not self._is_working and self._cluster.history.transactions.rows(self.name) == self._rows

    def finish(self) -> None:
        """Write no more rows; those that are there are sent."""
        self._is_working = False

    async def _write(self) -> None:
        while self._is_working:
            await asyncio.sleep(self._random.expovariate(self._rate))
            if not self._is_working:
                return
            self._rows += self._random.choice((1, 1, 3, 20))

    async def _replace(self) -> None:
        """Kill the process, or take it for dead while it only sleeps, and start another."""
        while self._is_working:
            await asyncio.sleep(self._random.expovariate(0.3))
            if not self._is_working:
                return
            old = self._program.loop
            if self._random.random() < 0.5:
                old.die()
            else:
                old.paused_until = self._cluster.events.now + self._random.choice((0.0, 0.2, 3.0))
            self._program = Program(self._cluster, self.name)
            self._program.loop.spawn(self._relay(self._program))

    async def _relay(self, program: Program) -> None:
        while True:
            try:
                async with program.client.outbox(self.name) as outbox:
                    number = outbox.mark
                    while True:
                        await asyncio.sleep(program.random.choice((0.0, 0.0, 0.02)))
                        if number == self._rows:
                            await outbox.flush()
                            continue
                        number += 1
                        value = b"%s#%d;" % (self.name.encode(), number)
                        self._cluster.history.sends(value)
                        place = program.random.randrange(self._partitions)
                        await outbox.submit(self._topic, value, partition=place, mark=number)
            except errors.ProducerFenced:
                if program is not self._program:
                    return  # a later process has the name
                await asyncio.sleep(0.1)  # a dead one's request came late: the operator starts this one again
            except QuorumlogError as error:
                if not error.retriable and not isinstance(error, errors.Unsupported | errors.DeliveryTimeout):
                    self._cluster.fail(f"{self.name}: {error!r}")
                await asyncio.sleep(0.1)


class TransactionHistory:
    """Looks at the values that each command appends."""

    def __init__(self, fail: Callable[[str], None]) -> None:
        self.count = 0  # of transactions with a known outcome
        self._fail = fail
        self._together: dict[bytes, frozenset[bytes]] = {}
        self._expected_ends: dict[bytes, int] = {}
        self._in_log: set[bytes] = set()
        self._refused: set[bytes] = set()
        self._first_entries: dict[tuple[int, int, int], int] = {}
        self._rows: dict[str, int] = {}  # that are in the log, by relay

    def rows(self, relay: str) -> int:
        """Return how many rows of a relay are in the log."""
        return self._rows.get(relay, 0)

    def begins(self, values: Sequence[bytes], expected_end: int | None) -> None:
        """A program sends these together; `expected_end`: where the first must be, if anywhere."""
        together = frozenset(values)
        self._together.update(dict.fromkeys(values, together))
        if expected_end is not None:
            self._expected_ends[values[0]] = expected_end

    def ended(self, values: Sequence[bytes], *, applied: bool) -> None:
        """The client says what became of a transaction, for good."""
        self.count += 1
        if applied != self._in_log.issuperset(values):
            self._fail(f"transaction {values[0]!r}: the client says applied={applied}, the log differs")
        if not applied:
            self._refused.update(values)

    def applied(self, transaction: entry_pb2.Transaction, result: object, index: int) -> None:
        """An entry has this transaction, new or as a repeat."""
        assert isinstance(result, Transacted)
        number = transaction.producer_id, transaction.epoch, transaction.number
        is_repeat = number in self._first_entries  # maybe in the same entry
        first = self._first_entries.setdefault(number, index)
        if (result.duplicate, result.raft_index) != (is_repeat, first):
            self._fail(f"entry {index}: transaction {number} has {result}, it was applied by entry {first}")

    def appended(self, records: Sequence[tuple[bytes, int]], index: int) -> None:
        """A command appended these values at these offsets, in any partitions."""
        values = {value for value, _ in records}
        rows: dict[str, list[int]] = {}
        for value, offset in records:
            if not self._together.get(value, values) <= values:
                self._fail(f"entry {index}: {value!r} is there without the rest of its transaction")
            if self._expected_ends.get(value, offset) != offset:
                self._fail(f"entry {index}: {value!r} is at {offset}, against its condition")
            if value in self._refused:
                self._fail(f"entry {index}: {value!r} came after its client was told that it never would")
            relay, mark, row = value.partition(b"#")
            if mark:
                rows.setdefault(relay.decode(), []).append(int(row.rstrip(b";")))
        self._in_log |= values & self._together.keys()
        for relay_name, numbers in rows.items():
            known = self.rows(relay_name)
            if sorted(numbers) != list(range(known + 1, known + len(numbers) + 1)):
                self._fail(f"entry {index}: {relay_name}: rows {sorted(numbers)[:5]}... after row {known}")
            self._rows[relay_name] = known + len(numbers)
