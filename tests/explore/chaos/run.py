"""A whole run: start, load, faults, heal, read everything, judge, report."""

from __future__ import annotations

import asyncio
import json
import math
import random
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from quorumlog.client import AsyncClient, Client, QuorumlogError
from tests.explore.chaos import (
    checker,
    compaction,
    files,
    gaps,
    kafka_clients,
    plan,
    store,
    teams,
    transaction_checker,
    transactional_clients,
)
from tests.explore.chaos.history import Event, Held, History, Outcome, Place, Sample, load, runs_of, to_json
from tests.explore.chaos.nemesis import Nemesis
from tests.explore.chaos.target import Target
from tests.support.replica import Replica
from tests.support.waiting import UNIT_S, eventually

MANY: Final = "chaos-many"
PROBE: Final = "probe"
LITTER: Final = "chaos-litter"
TRANSACTIONAL_IDS: Final = "librdkafka", "delayed"

RECOVERY_UNITS: Final = 15  # I11: how long writes may take to resume once a fault is undone
FINISH_S: Final = 30.0  # for calls that are under way at the end
SAMPLE_S: Final = 0.25
PROGRESS_S: Final = 5.0


@dataclass(frozen=True, slots=True)
class Options:
    """What a run is."""

    seed: int
    duration_s: float = math.inf
    count: float = math.inf  # of faults; the run ends with whichever limit comes first
    hold_s_max: float = plan.HOLD_S_MAX
    quiet_s_max: float = plan.PAUSE_S_MAX
    load: float = 1.0  # scales the rates of the clients
    partitions: int = 2  # of the topic MANY

    @property
    def topics(self) -> dict[str, int]:
        """The topics of the producers, with their numbers of partitions."""
        return {"chaos-probe": 1, MANY: self.partitions, "chaos-few": 1}

    @property
    def places(self) -> list[Place]:
        return [(topic, number) for topic, count in self.topics.items() for number in range(count)]


@dataclass(slots=True)
class Report:
    """What a run found."""

    history: History
    verdict: checker.Verdict
    problems: list[str] = field(default_factory=list)  # unequal files, no recovery, nodes that ended
    compacted: int = 0  # records that compaction has removed
    remote_bytes: int = 0  # of tiered topics, in the object store
    where: Path | None = None  # the kept history, when something is wrong

    @property
    def good(self) -> bool:
        """Whether every promise was kept."""
        return self.verdict.good and not self.problems

    def summary(self) -> dict[str, Any]:
        """The last line of a run."""
        outcomes = checker.count_outcomes(self.history.writes)
        probe = gaps.Probe(write for write in self.history.writes if write.producer == PROBE)
        return {
            "operations": len(self.history.writes) + len(self.history.reads),
            "acknowledged": outcomes[Outcome.OK],
            **{kind: self.verdict.count(kind) for kind in checker.KINDS + transaction_checker.KINDS},
            "unknown": outcomes[Outcome.INFO],
            "failed": outcomes[Outcome.FAIL],
            "transactions": dict(
                Counter(each.outcome.value for each in self.history.transactions if each.records)
            ),
            "compacted": self.compacted,
            "remote_bytes": self.remote_bytes,
            "problems": len(self.problems),
            "faults": dict(sorted(Counter(fault.kind for fault in self.history.faults).items())),
            "write_gap_ms": gaps.summary_ms(gaps.gaps_by_kind(self.history.faults, probe)),
        }


def roles(load: float, *, is_tiered: bool = False) -> list[list[dict[str, Any]]]:
    """What the processes of clients do, one list for each process."""

    def producer(name: str, batch: int, rate: float, **more: Any) -> dict[str, Any]:
        role = {"role": "produce", "name": name, "batch": batch, "rate": rate * load, "padding": 0}
        return {**role, "route": "leader", "compression": None, **more}

    def consumer(name: str, place: int, source: str, consistency: str) -> dict[str, Any]:
        role = {"role": "consume", "name": name, "place": place, "from": source, "consistency": consistency}
        return {**role, "reopen_s": 3.0}

    def reader(name: str, consistency: str, *, writes: bool) -> dict[str, Any]:
        rate = 20 * load
        return {"role": "read", "name": name, "consistency": consistency, "writes": writes, "rate": rate}

    rereader = consumer("from-the-store", 1, "", "session") | {"rereads": True, "reopen_s": 6.0}
    probe = {"role": "probe", "name": PROBE, "interval_s": 0.005}
    return [
        [probe],
        [
            producer("single", 0, 60, padding=100),
            producer("small", 10, 15, route="any"),
            producer("large", 300, 3, padding=60, compression="lz4"),
        ],
        [
            consumer("from-leader", 1, "leader", "committed"),
            consumer("from-n1", 2, "n1", "committed"),
            consumer("from-any", -1, "", "session"),
            {"role": "consume-topic", "name": "whole", "topic": MANY, "reopen_s": 15.0},
            consumer("probe-from-any", 0, "", "session"),
            *([rereader] if is_tiered else []),
        ],
        [
            reader("session", "session", writes=True),
            reader("committed", "committed", writes=False),
            reader("linearizable", "linearizable", writes=True),
            {"role": "plain-grpc", "name": "plaingrpc", "rate": 10 * load},
            {"role": "ship", "name": "shipper", "rate": 5 * load, "is_sequenced": True},
            {"role": "ship", "name": "plainshipper", "rate": 3 * load, "is_sequenced": False},
        ],
        [
            {"role": "keys", "rate": 10 * load},
            {"role": "table"},
            {"role": "tasks", "rate": 20 * load},
            *({"role": "team", "name": name} for name in teams.TEAMS for _ in range(2)),
        ],
        [
            {"role": "kafka-produce", "name": "plainkafka", "rate": 10 * load, "compression": "none"},
            {"role": "kafka-produce", "name": "packedkafka", "rate": 5 * load, "compression": "snappy"},
            *({"role": "kafka-member", "name": f"{kafka_clients.GROUP}-{number}"} for number in range(2)),
        ],
        [
            {"role": "kafka-transact", "name": TRANSACTIONAL_IDS[0], "rate": 5 * load},
            {"role": "kafka-read-committed"},
            {"role": "transactions", "name": TRANSACTIONAL_IDS[1], "rate": 10 * load},
            {"role": "incremental"},
        ],
    ]


class Tail:
    """The new lines of a file that another process writes."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._position = 0
        self._rest = b""

    def lines(self) -> list[bytes]:
        """Return the lines written since the last call."""
        if not self._path.exists():
            return []
        with self._path.open("rb") as file:
            file.seek(self._position)
            new = file.read()
        self._position += len(new)
        *lines, self._rest = (self._rest + new).split(b"\n")
        return lines


class Load:
    """The processes of clients, from entering to `finish`."""

    def __init__(self, directory: Path, target: Target, options: Options) -> None:
        self.paths: list[Path] = []
        self.operations = 0
        self.acknowledged = 0
        self.probe_acked_s = 0.0
        self.probe_term = 0  # of its last acknowledgement
        self.committed: set[str] = set()  # transactional ids
        self._processes: list[subprocess.Popen[bytes]] = []
        self._tails: list[Tail] = []
        self._directory = directory
        for number, ones in enumerate(roles(options.load, is_tiered=target.store is not None)):
            config = {
                "servers": dict(target.load_servers or target.servers),
                "kafka": dict(target.kafka),
                "places": options.places if number else options.places[:1],
                "finish_s": FINISH_S * UNIT_S,
                "seed": options.seed * 100 + number,
                "roles": ones,
            }
            self._launch(number, config)

    def _launch(self, number: int, config: dict[str, Any]) -> None:
        path = self._directory / f"clients-{number}.jsonl"
        with (self._directory / f"clients-{number}.stderr").open("wb") as errors:
            process = subprocess.Popen(
                [sys.executable, "-m", "tests.explore.chaos.worker"],
                stdin=subprocess.PIPE,
                stdout=errors,
                stderr=errors,
                start_new_session=True,
            )
        assert process.stdin is not None
        process.stdin.write(json.dumps({**config, "history": str(path)}).encode() + b"\n")
        process.stdin.flush()
        self._processes.append(process)
        self.paths.append(path)
        self._tails.append(Tail(path))

    def __enter__(self) -> Load:
        return self

    def __exit__(self, *error: object) -> None:
        for process in self._processes:
            if process.poll() is None:
                process.kill()
                process.wait()
            if process.stdin is not None and not process.stdin.closed:
                process.stdin.close()

    def wait_until_started(self) -> None:
        """Wait until every process has imported its modules, which is no part of the cluster's latency."""

        def has_started() -> bool:
            self.look()
            return all(path.exists() for path in self.paths)

        eventually(has_started, "the clients have started", units=60)

    def look(self) -> None:
        """Take note of what the clients have written down; raises when one has ended."""
        for process in self._processes:
            assert process.poll() is None, f"clients ended with {process.poll()}: {self.complaints()}"
        for tail in self._tails:
            for line in tail.lines():
                self.operations += 1
                if line.startswith(b'{"event":"write"') and b'"outcome":"ok"' in line:
                    self.acknowledged += int(json.loads(line)["count"])
                    if b'"producer":"%s"' % PROBE.encode() in line:
                        acked = json.loads(line)
                        self.probe_acked_s, self.probe_term = acked["ended_s"], acked["raft_term"]
                elif line.startswith(b'{"event":"transaction"') and b'"outcome":"ok"' in line:
                    self.committed.add(json.loads(line)["transactional_id"])

    def finish(self) -> None:
        """Send nothing more, and wait until all that is under way has ended."""
        for process in self._processes:
            assert process.stdin is not None
            process.stdin.close()
        for process in self._processes:
            code = process.wait((FINISH_S + 20) * UNIT_S)
            assert code == 0, f"clients ended with {code}: {self.complaints()}"

    def complaints(self) -> str:
        """The end of what the clients printed."""
        parts = [
            path.read_text(errors="replace")[-3000:] for path in self._directory.glob("clients-*.stderr")
        ]
        return "\n".join(part for part in parts if part)


class Run:
    """One run on a target that has been started."""

    def __init__(self, target: Target, options: Options, directory: Path) -> None:
        self._target = target
        self._options = options
        self._directory = directory
        self._history = History()
        self._problems: list[str] = []
        self._audited: list[Event] = []  # the final reads of Kafka transactions
        self._load: Load | None = None
        self._began_s = time.monotonic()
        self._sampled_s = 0.0
        self._told_s = time.monotonic()

    def __call__(self) -> Report:
        """Run all rounds; the report is good, or names the broken promises and the history's directory."""
        try:
            return self._run()
        except BaseException:
            self._keep()  # what the nodes said goes with them
            raise

    def _run(self) -> Report:
        create_topics(self._target, self._options.topics)
        with Load(self._directory, self._target, self._options) as self._load:
            try:
                self._load.wait_until_started()
                self._resumes("the load begins", time.monotonic())
                self._do_faults()
                self._transactions_commit()
            finally:
                self._revive()
            self._load.finish()
            paths = self._load.paths
        self._target.wait_for_leader(units=60)
        self._problems += teams.check(self._target.servers.values())
        problems, remote_bytes = (
            store.check(self._target.servers.values(), self._options.topics)
            if self._target.store
            else ([], 0)
        )
        self._problems += problems
        self._history.held = list(self._read_all(paths))
        problems, compacted = compaction.check(self._target.servers, self._directory)
        self._problems += problems
        for path in paths:
            with path.open(encoding="utf-8") as lines:
                for event in load(lines):
                    self._history.add(event)
        self._read_as_kafka()
        asyncio.run(self._audit_transactions())
        self._compare_files()
        self._check_memory()
        report = Report(self._history, checker.check(self._history), self._problems, compacted, remote_bytes)
        if not report.good:
            report.where = self._keep()
        return report

    def _say(self, text: str) -> None:
        print(f"{time.monotonic() - self._began_s:7.1f} s  {text}", file=sys.stderr, flush=True)

    # The faults.

    def _do_faults(self) -> None:
        nemesis = Nemesis(self._target, self._wait, self._say)
        until_s = time.monotonic() + self._options.duration_s
        options = self._options
        drawn = plan.steps(
            options.seed, self._target.kinds, hold_s_max=options.hold_s_max, quiet_s_max=options.quiet_s_max
        )
        for number, step in enumerate(drawn):
            if number >= options.count or time.monotonic() > until_s:
                return
            self._history.faults += nemesis.do(step)
            self._revive()
            self._resumes(step.kind, time.monotonic())
            self._litter()
            self._wait(step.quiet_s)

    def _litter(self) -> None:
        """Delete a topic: what is in use moves to the archive then, so that the segments before it can go."""
        try:
            with Client(list(self._target.servers.values()), request_timeout_ms=5_000) as client:
                client.ensure_topic(LITTER)
                client.delete_topic(LITTER)
        except QuorumlogError as error:  # the next time, then
            self._say(f"no topic was deleted: {error}")

    def _revive(self) -> None:
        """Restart nodes that ended by themselves, and report them: only a kill should end a process."""
        ended = self._target.ended()
        if ended:
            self._problems.append(f"ended by themselves: {ended}")
            self._say(f"ended by themselves: {ended}")
            self._target.start(ended)

    def _resumes(self, after: str, since_s: float, term: int = 0) -> None:
        """I11: writes resume in time; if `term` is given, under a leader of a later one."""
        assert self._load is not None
        limit_s = since_s + RECOVERY_UNITS * UNIT_S
        while self._load.probe_acked_s <= since_s or self._load.probe_term <= term:
            if time.monotonic() > limit_s:
                problem = f"no write was acknowledged within {RECOVERY_UNITS * UNIT_S:g} s after {after}"
                self._problems.append(problem)
                self._say(problem)
                limit_s = float("inf") if self._gave_up(since_s) else limit_s + RECOVERY_UNITS * UNIT_S
            self._wait(0.05)

    def _transactions_commit(self) -> None:
        """Wait for a commit of each producer. Faults, timeouts and fencing can abort all of a short run's."""
        assert self._load is not None
        limit_s = time.monotonic() + 4 * RECOVERY_UNITS * UNIT_S
        while (idle := set(TRANSACTIONAL_IDS) - self._load.committed) and time.monotonic() < limit_s:
            self._wait(0.05)
        self._problems += [f"the Kafka producer {name} has committed no transaction" for name in sorted(idle)]

    def _gave_up(self, since_s: float) -> bool:
        if time.monotonic() - since_s > 4 * RECOVERY_UNITS * UNIT_S:
            raise Stuck(
                f"{self._problems[-1]}; clients say:\n{self._load.complaints() if self._load else ''}"
            )
        return False

    def _wait(self, seconds: float) -> None:
        """Wait, while the nodes are asked what they are, and progress is shown."""
        assert self._load is not None
        until_s = time.monotonic() + seconds
        while True:
            self._load.look()
            self._sample()
            left_s = until_s - time.monotonic()
            if left_s <= 0:
                return
            time.sleep(min(left_s, 0.05))

    def _sample(self) -> None:
        now_s = time.monotonic()
        if now_s - self._sampled_s < SAMPLE_S:
            return
        self._sampled_s = now_s
        for node in self._target.nodes:
            began_s = time.monotonic()
            status = self._target.observer.status_soon(node)
            if status is not None:
                sample = Sample(
                    began_s,
                    node,
                    status.role,
                    status.term,
                    status.leader_id,
                    status.commit_index,
                    status.applied_index,
                    tuple(status.alarms),
                )
                self._history.samples.append(sample)
        if now_s - self._told_s > PROGRESS_S:
            self._told_s = now_s
            assert self._load is not None
            self._say(f"{self._load.operations} operations, {self._load.acknowledged} records acknowledged")

    # The end.

    def _read_all(self, paths: Iterable[Path]) -> Iterator[Held]:
        """Every replica's contents, with all applied that was acknowledged to anybody."""
        self._target.wait_for_leader(units=60)
        statuses = [self._target.status(node) for node in self._target.nodes]
        newest = max(status.commit_index for status in statuses if status is not None)
        self._target.observer.wait_until_applied(newest, self._target.nodes, units=60)
        for node in self._target.nodes:
            for topic, partition in self._options.places:
                yield held(self._target.replica(node), node, topic, partition, newest)

    def _read_as_kafka(self) -> None:
        servers = list(self._target.kafka.values())
        ends = {one.place: sum(run.count for run in one.runs) for one in self._history.held}
        self._history.held += kafka_clients.held(servers, ends)
        self._problems += kafka_clients.group_problems(servers, self._options.places, self._history.reads)

    async def _audit_transactions(self) -> None:
        target, history = self._target, self._history
        clients = transactional_clients.over_tcp(
            target.kafka, random.Random(self._options.seed), self._audited.append
        )
        try:
            async with asyncio.timeout(120 * UNIT_S), AsyncClient(list(target.servers.values())) as client:
                await clients.audit(client, TRANSACTIONAL_IDS, target.nodes)
        except TimeoutError:
            self._problems.append("a read_committed consumer does not reach the end")
        for event in self._audited:
            history.add(event)

    def _compare_files(self) -> None:
        """I7, when all have the same commit index, and there can be no more elections."""

        def agreed() -> bool:
            statuses = [self._target.status(node) for node in self._target.nodes]
            return len({(one.commit_index, one.log_end) for one in statuses if one is not None}) == 1 and all(
                statuses
            )

        eventually(agreed, "all replicas have committed the same", units=30)
        self._target.kill(self._target.nodes)
        data = self._target.data()
        self._say(f"{files.archived(data)} archive files")
        self._problems += [f"replicas differ: {problem}" for problem in files.differences(data)]

    def _check_memory(self) -> None:
        peak_bytes, limit_bytes = self._target.peak_bytes, self._target.memory_bytes
        if peak_bytes and limit_bytes:
            text = f"the peak memory of a node was {peak_bytes >> 20} of {limit_bytes >> 20} MiB"
            self._say(text)
            if peak_bytes > limit_bytes:
                self._problems.append(text)

    def _keep(self) -> Path:
        """Save the events that are not in the clients' files, and the logs of the nodes."""
        with (self._directory / "run.jsonl").open("w", encoding="utf-8") as file:
            for events in (self._history.samples, self._history.faults, self._history.held, self._audited):
                file.writelines(to_json(event) + "\n" for event in events)
        for node in self._target.nodes:
            (self._directory / f"{node}.log").write_text(self._target.log_text(node))
        return self._directory


class Stuck(AssertionError):
    """Writes do not resume though every fault was undone."""


def create_topics(target: Target, topics: dict[str, int]) -> None:
    """Create what the clients use, and wait until every node knows it."""
    leader = target.wait_for_leader()
    compaction.create_topics(target.servers.values())
    asyncio.run(_create_transactional_topics(target))
    created = [
        target.replica(leader).create_topic(topic, count) for topic, count in (topics | teams.TOPICS).items()
    ]
    target.observer.wait_until_applied(max(created), target.nodes)
    if target.store is not None:
        target.store.tier(target.servers.values(), topics)


async def _create_transactional_topics(target: Target) -> None:
    async with asyncio.timeout(30 * UNIT_S), AsyncClient(list(target.servers.values())) as client:
        await transactional_clients.create_topics(client)


def held(replica: Replica, node: str, topic: str, partition: int, raft_index: int) -> Held:
    """All that one replica holds of one partition."""
    records = replica.read_all(topic, partition, at_least_index=raft_index)
    pairs = ((record.offset, record.value) for record in records)
    start = records[0].offset if records else 0
    return Held(node, topic, partition, start, runs_of(pairs))
