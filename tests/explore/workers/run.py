"""Stage: one node with the input topics, on which programs run side by side and are judged."""

from __future__ import annotations

import threading
import traceback
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from quorumlog.client import Client
from tests.explore.workers.ledger import Call, Ledger
from tests.explore.workers.plain import work_plainly
from tests.explore.workers.program import GAPS, RECORDS, Program
from tests.explore.workers.worker import Worker
from tests.support.nodes import NodeCluster
from tests.support.waiting import UNIT_S

_AT_ONCE = 24  # programs: they mostly wait
_PATIENCE_S = 60 * UNIT_S  # for a step that takes about a second
_LINGER_S = 0.4  # the second member may hold the only partition, so that the worker never signals
_HANDLER_TIMEOUT_MS = 1_000  # of a queue whose handler hangs
_REDACTED = (0, 1, 2, 12, 16, 20, 21, RECORDS - 1)  # first, last and adjacent offsets in every layout
assert len(_REDACTED) == GAPS


class Violation(Exception):
    """A promise was broken."""


class Stage:
    """See the module."""

    def __init__(self, client: Client, address: str, directory: Path) -> None:
        self._client = client
        self._address = address
        self._directory = directory
        with client.producer() as producer:
            for partitions in (1, 2, 4):
                for has_gaps in (False, True):
                    self._fill(producer, partitions, has_gaps)

    def _fill(self, producer: Any, partitions: int, has_gaps: bool) -> None:
        """Record N has the value N, and is in partition N % partitions."""
        topic = _topic(partitions, has_gaps)
        self._client.create_topic(topic, partitions)
        for value in range(RECORDS):
            producer.submit(topic, b"%d" % value, partition=value % partitions)
            if value % 11 == 10:  # several batches
                producer.flush()
        producer.flush()
        for value in _REDACTED if has_gaps else ():
            self._client.redact(topic, value % partitions, value // partitions)

    def failures(self, programs: Iterable[Program]) -> Iterator[str]:
        """Run the programs; yield a description of each that fails."""
        pool = ThreadPoolExecutor(_AT_ONCE)
        try:
            yield from filter(None, pool.map(self._failure, programs))
        finally:
            pool.shutdown(cancel_futures=True)

    def _failure(self, program: Program) -> str | None:
        ledger = Ledger(
            f"program-{program.seed}", _topic(program.partitions, program.has_gaps), self._directory
        )
        try:
            _Run(program, ledger, self._client, self._address).play()
        except Violation as error:
            problem = str(error)
        except BaseException:  # noqa: BLE001 - whatever a worker raises is a finding
            problem = traceback.format_exc().rstrip()
        else:
            return None
        finished = set(ledger.finished)
        calls = " ".join(
            f"{call.member[0]}{call.value}{'' if call in finished else '!'}"
            for call in [*ledger.calls.values()]
        )
        return (
            f"seed {program.seed}: {problem}\n  program: {program}\n"
            f"  calls (worker, rival, follower; ! did not finish): {calls}\n"
            f"  again: make explore ONLY=workers SEED={program.seed} RUNS=1"
        )


@contextmanager
def stage(directory: Path) -> Iterator[Stage]:
    """Start a node, and stop it after the block."""
    with NodeCluster(directory / "cluster", 1) as cluster:
        cluster.start()
        cluster.wait_for_leader()
        (address,) = cluster.bootstrap_servers
        with Client(address) as client:
            yield Stage(client, address, directory)


class _Run:
    """One program, and its oracle."""

    def __init__(self, program: Program, ledger: Ledger, client: Client, address: str) -> None:
        self._program = program
        self._ledger = ledger
        self._client = client
        self._values = set(range(RECORDS)) - set(_REDACTED if program.has_gaps else ())
        self._rebalancing = threading.Event()
        self._worker = Worker(program, ledger, address, self._rebalancing.set)

    def play(self) -> None:
        """Raises Violation, or what a member has raised."""
        self._prepare()
        rival, thread = _in_thread(self._be_rival), _in_thread(self._worker.run)
        try:
            _wait(self._worker.left, "the worker has not left")
            self._rebalancing.set()
            _wait(rival, "the second member has not left")
            _wait(_in_thread(self._drain), "the group cannot be drained")
        finally:
            self._rebalancing.set()
            self._worker.released.set()
        _wait(thread, "the worker has not returned")
        self._judge()

    def _prepare(self) -> None:
        program, ledger = self._program, self._ledger
        if program.kind == "SqlOffsets":
            ledger.create_tables()
        elif program.has_results:
            self._client.create_topic(ledger.name)
        if program.times_out:
            with self._client.queue(ledger.topic, group=ledger.name):
                self._client.configure_group(ledger.name, handler_timeout_ms=_HANDLER_TIMEOUT_MS)

    def _be_rival(self) -> None:
        """Join at the worker's signal; or be there from the start, and hold a record until that signal."""
        program = self._program
        if program.rebalance == "joins":
            self._rebalancing.wait()
        if program.rebalance != "none":
            linger = partial(self._rebalancing.wait, _LINGER_S)
            work_plainly(self._client, program, self._ledger, "rival", program.rival_records, linger)

    def _drain(self) -> None:
        while not self._worker.released.is_set() and (count := self._remaining()):
            work_plainly(self._client, self._program, self._ledger, "follower", count, lambda: None)

    def _remaining(self) -> int:
        """Return how many records are not committed."""
        program = self._program
        group = self._client.describe_group(self._ledger.name, consistency="linearizable")
        if (
            program.kind == "queue" and group.partitions
        ):  # its lag includes gaps until the leader has settled them
            unfinished = self._values - {call.value for call in [*self._ledger.finished]}
            return min(group.lag, len(unfinished)) or group.lag
        offsets = {place.partition: offset for place, offset in group.offsets.items()}
        places = [divmod(value, program.partitions) for value in self._values]
        count = sum(offset >= offsets.get(partition, 0) for offset, partition in places)
        if program.kind == "SqlOffsets":
            return max(count, len(self._values) - len(self._ledger.saved()))
        return count

    # The oracle.

    def _judge(self) -> None:
        if self._worker.errors:
            raise self._worker.errors[0]
        finished = Counter(call.value for call in self._ledger.finished)
        _refuse("committed, but no handler finished", self._values - finished.keys())
        _refuse("delivered, but redacted", finished.keys() - self._values)
        if self._program.has_results:
            results = self._results()
            counts = Counter(call.value for call in results)
            _refuse("not exactly one result", {value for value in self._values if counts[value] != 1})
            unfinished = set(results) - set(self._ledger.finished)
            _refuse("the result of a call that did not finish", {call.value for call in unfinished})
        _refuse("handled twice", {value for value, count in finished.items() if count > 1} - self._in_doubt())

    def _results(self) -> list[Call]:
        if self._program.kind == "SqlOffsets":
            return self._ledger.saved()
        with self._client.consumer(self._ledger.name, end="latest", consistency="linearizable") as results:
            return [self._ledger.calls[int(record.value)] for record in results]

    def _in_doubt(self) -> set[int]:
        """Return the values that may be handled twice: see docs/reference/client.md."""
        program, last = self._program, self._worker.in_flight
        everything = {call.value for call in self._ledger.finished if call.member == "worker"}
        if program.times_out:
            return self._values  # on a busy machine, any job can exceed the short timeout
        if program.reading == "handler":
            return set() if program.stop in ("idle", "close", "close in the handler") else everything
        if program.kind == "queue":
            return last if program.stop == "cancel" else set()
        if program.kind == "processor" and program.handler == "raising":
            return everything  # it drops a step
        return set() if program.stop == "break" else last  # only that program commits before it leaves


def _topic(partitions: int, has_gaps: bool) -> str:
    return f"input-{partitions}{'-gaps' * has_gaps}"


def _refuse(problem: str, values: set[int]) -> None:
    if values:
        raise Violation(f"{problem}: {sorted(values)}")


def _in_thread(work: Callable[[], None]) -> Future[None]:
    """Start work on a daemon thread: one that never ends must not keep the process alive."""
    done: Future[None] = Future()

    def run() -> None:
        try:
            done.set_result(work())
        except BaseException as error:  # noqa: BLE001 - whoever waits raises it
            done.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return done


def _wait(work: Future[None], problem: str) -> None:
    if not wait([work], _PATIENCE_S).done:
        raise Violation(f"{problem} within {_PATIENCE_S:g} s")
    work.result()
