"""One run: a cluster, its clients and a nemesis, from one seed; then everything heals, and is compared."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import math
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from types import ModuleType
from typing import Final
from unittest.mock import patch

from quorumlog.client.base.errors import NotCaughtUp, OffsetOutOfRange, QuorumlogError, TopicExists
from quorumlog.node.cleaner import cleaner, compaction_steps, planner
from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.node.reading import reader
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.raft import proposals, snapshot
from quorumlog.raft.config import DAY_S
from quorumlog.storage.log import LogOptions
from tests.explore.simulation.bit_rot import BitRot, has_bit_rot
from tests.explore.simulation.clients import ATTEMPT_TIMEOUT_S, Censor, Client, Consumer, Producer
from tests.explore.simulation.cluster import Cluster
from tests.explore.simulation.groups import RESULTS, Processors, Workers
from tests.explore.simulation.history import Violation
from tests.explore.simulation.kafka import KafkaClients, has_kafka
from tests.explore.simulation.keys import KeyRotator, is_encrypted
from tests.explore.simulation.mixed_builds import MixedBuilds
from tests.explore.simulation.nemesis import MIXES, Nemesis
from tests.explore.simulation.observed_log import ObservedLog
from tests.explore.simulation.paths import CountedReplica
from tests.explore.simulation.protocol import Protocol
from tests.explore.simulation.queues import DEAD, QueueWorkers
from tests.explore.simulation.transactions import Relay, Teller

TOPIC: Final = "t"
SECONDS: Final = 30.0
# Once everything heals: until a node leads and a write is acknowledged; until all nodes are level.
SERVES_WITHIN_S: Final = 10.0
LEVEL_WITHIN_S: Final = 60.0


@dataclass(slots=True)
class Outcome:
    """What became of a run."""

    seed: int
    nodes: int
    mix: str = ""
    violation: str | None = None
    simulated_s: float = 0.0
    acknowledged: int = 0
    unknown: int = 0
    reads: int = 0
    healed_in_s: float = 0.0  # until a write was acknowledged again
    cpu_s: float = 0.0
    digest: int = 0
    faults: Counter[str] = field(default_factory=Counter)
    paths: Counter[str] = field(default_factory=Counter)  # see paths.py
    lines: list[str] = field(default_factory=list)


class Run:
    """See the module."""

    def __init__(
        self,
        seed: int,
        nodes: int = 3,
        seconds: float = SECONDS,
        mix: str | None = None,
        *,
        traced: bool = False,
    ) -> None:
        self.outcome = Outcome(seed, nodes)
        CountedReplica.counts = self.outcome.paths
        self.cluster = Cluster(nodes, seed, traced=traced)
        self.cluster.log_class = ObservedLog
        Protocol(self.cluster)
        self._random = self.cluster.random
        self.mix = mix or self._random.choice(sorted(MIXES))
        self.outcome.mix = self.mix
        self._seconds = seconds * 5 if self.mix == "exile" else seconds
        self._constants = defaultdict[ModuleType, dict[str, float]](dict)  # in force while it executes
        self._draw_world()
        self._producers: list[Producer] = []
        self._consumers: list[Consumer] = []
        self._transacting: list[Teller | Relay] = []
        self._workers: list[Workers] = []  # and processors
        self._censors: list[Censor] = []
        self._mixed: MixedBuilds | None = None
        self._rotator = KeyRotator(self.cluster) if is_encrypted(seed) else None
        self._bit_rot = BitRot(self.cluster, self.mix) if has_bit_rot(seed, self.mix) else None
        is_kafka = has_kafka(seed, mix) or self.mix == "transactions"
        self._kafka = KafkaClients(self.cluster) if is_kafka else None
        self.rolls_back = False  # the nodes go through an upgrade, a rollback and another upgrade

    def _draw_world(self) -> None:
        cluster, draw, constants = self.cluster, self._random, self._constants
        slow = draw.choice((0.002, 0.005, 0.02, 0.05))
        cluster.conditions.network_delay = (0.0002, slow)
        cluster.conditions.disk_delay = (0.0002, draw.choice((0.001, 0.005, 0.02)))
        cluster.log_options = LogOptions(
            segment_bytes=draw.choice((16, 64, 64, 256)) << 10,
            segment_entries=draw.choice((5, 20, 100, 400)),
            reserve_bytes=draw.choice((16, 64)) << 10,
            open_segments=draw.choice((1, 4, 64)),
        )
        if self.mix in ("retention", "exile", "lost-files") or draw.random() < 0.3:
            size = cluster.log_options.segment_bytes * draw.choice((1, 2, 5))
            cluster.retention = RetentionLimits(size, draw.choice((None, 3.0, 20.0)))
        if self.mix in ("members", "wiped", "everything") and cluster.seed % 2:  # new nodes get files
            cluster.retention = replace(cluster.retention, replay_bytes=10_000)
        if cluster.seed % 3:  # the runs are seldom calm for long
            constants[proposals].update(CALM_COUNT=0)
        if self.mix in ("clean", "compact"):
            constants[cleaner].update(PAUSE_S=0.5)
            constants[planner].update(FREED_BYTES=1)
        if self.mix == "compact":
            constants[planner].update(COMPACT_BYTES=1, STEP_S=0)
            constants[compaction_steps].update(GROUP_BYTES=1)
            undo_s = draw.choice((0.0, 3.0))
            size = 2 * cluster.log_options.segment_bytes if cluster.seed % 4 == 1 else None
            replay_bytes = draw.choice((0, 2_000, 20_000))
            cluster.retention = RetentionLimits(size, replay_bytes=replay_bytes, clean_undo_s=undo_s)
            cluster.history.keys = draw.choice((1, 3, 20))
        if self.mix in ("snapshots", "changes"):
            cluster.log_options = replace(cluster.log_options, segment_entries=draw.choice((5, 10)))
        if self.mix == "snapshots":
            cluster.retention = RetentionLimits(draw.choice((1, 20_000)))
            constants[snapshot].update(CHUNK_BYTES=draw.choice((32, 128)))
        if self.mix == "transactions":  # aborts exceed one response, and the cleaner removes their records
            constants[reader].update(MAX_BATCHES=draw.choice((4, reader.MAX_BATCHES)))
            constants[cleaner].update(PAUSE_S=0.5)
            constants[planner].update(COMPACT_BYTES=1)
            cluster.retention = replace(
                cluster.retention, replay_bytes=20_000, clean_undo_s=draw.choice((0.0, 3.0))
            )
        if self.mix == "retries":  # bursts fill a producer's window
            cluster.batch_bytes, cluster.burst_count = 1, 8
        if self.mix == "clocks":  # the limit is the log's for even seeds, and the topic's for odd ones
            cluster.true_time.age_s = draw.choice((5.0, 10.0))
            cluster.retention = RetentionLimits(age_s=None if cluster.seed % 2 else cluster.true_time.age_s)
        if self.mix == "clean":
            replay_bytes = draw.choice((0, 2_000, 20_000))
            reclaim_within_s = 2.0 if cluster.seed % 4 == 1 else DAY_S
            cluster.retention = RetentionLimits(replay_bytes=replay_bytes, reclaim_within_s=reclaim_within_s)
            cluster.history.kept_records = draw.choice((1, 5, 50))

    def execute(self) -> Outcome:
        """Run to the end, or to the first violation."""
        began = time.process_time()
        # Finalizers schedule events, and the collector's own timing does not follow from the seed.
        gc.collect()
        gc.disable()
        patches = contextlib.ExitStack()
        try:
            for module, values in self._constants.items():
                patches.enter_context(patch.multiple(module, **values))
            self._live()
            self._heal()
            if self.mix == "clocks":
                self._rewind()
            if self._kafka is not None:
                self._kafka.audit(LEVEL_WITHIN_S)
                self.nemesis.faults.update({f"kafka-{name}": n for name, n in self._kafka.counts.items()})
            Audit(self.cluster, TOPIC).check()
        except Violation as violation:
            self.outcome.violation = str(violation)
        finally:
            gc.enable()
            patches.close()
        self._sum_up(time.process_time() - began)
        return self.outcome

    def _live(self) -> None:
        cluster, draw = self.cluster, self._random
        if self.rolls_back:
            self._mixed = MixedBuilds(cluster, 0.2 * self._seconds, 2.0, rolls_back=True)
        elif draw.random() < 0.2:
            first_s = draw.choice((0.5, 0.2 * self._seconds, 0.6 * self._seconds))
            self._mixed = MixedBuilds(cluster, first_s, draw.choice((0.1, 5.0)))
        cluster.start()
        partitions = draw.choice((1, 2, 3))
        self._create_topic(TOPIC, partitions)
        self._create_topic(RESULTS, 1)
        self._create_topic(DEAD, 1)
        rate = math.exp(draw.uniform(math.log(0.5), math.log(4.0)))
        if self.mix in ("exile", "clocks"):
            rate /= 3
        for number in range(draw.choice((1, 2, 3))):
            size = draw.choice((0, 100, 100, 2000, 20_000))
            self._producers.append(Producer(cluster, f"p{number}", TOPIC, partitions, rate, size))
        for number in range(draw.choice((1, 2, 3))):
            consistency = draw.choice(("committed", "session", "mixed", "linearizable"))
            consumer = Consumer(
                cluster, f"c{number}", TOPIC, number % partitions, consistency, draw.choice((0.05, 0.2))
            )
            self._consumers.append(consumer)
        if cluster.history.keys:  # one that is so slow that deletions are gone before it comes to them
            self._consumers.append(Consumer(cluster, "slow", TOPIC, 0, "committed", draw.choice((2.0, 6.0))))
            if draw.random() < 0.5:
                self._censors = [Censor(cluster, TOPIC, draw.choice((1.0, 10.0)))]
        if self.mix != "clocks" and draw.random() < 0.5:
            self._transacting = [
                Teller(cluster, "teller", TOPIC, partitions, rate),
                Relay(cluster, "relay", TOPIC, partitions, rate),
            ]
        if self.mix == "clocks":
            self._workers = [QueueWorkers(cluster, TOPIC, partitions, 1, 8.0)]
        elif draw.random() < 0.5 and not cluster.history.keys:  # groups have to see every record
            kinds = draw.choice(
                ((Workers,), (Processors,), (QueueWorkers,), (Workers, Processors), (Workers, QueueWorkers))
            )
            self._workers = [
                kind(cluster, TOPIC, partitions, draw.choice((1, 2, 4)), draw.choice((2.0, 8.0)))
                for kind in kinds
            ]
        self.nemesis = Nemesis(cluster, self.mix, self._seconds)
        cluster.run(self._seconds)

    def _create_topic(self, name: str, partitions: int) -> None:
        admin = Client(self.cluster, "admin")
        request = service_pb2.CreateTopicRequest(name=name, partitions=partitions)
        if self.cluster.history.keys and name == TOPIC:
            request.settings.cleanup = entry_pb2.CLEANUP_COMPACT
            request.settings.delete_retention_ms = self._random.choice((0, 1_000, 5_000))
            request.settings.min_compaction_lag_ms = self._random.choice((0, 0, 2_000))
        if self.cluster.history.kept_records:
            request.settings.retention_records = self.cluster.history.kept_records
        if self.mix == "clocks" and self.cluster.seed % 2:
            request.settings.retention_ms = int(self.cluster.true_time.age_s * 1000)

        async def create() -> None:
            while True:
                try:
                    await admin.call("CreateTopic", request.SerializeToString(), 5.0, write=True)
                except TopicExists:
                    return
                except QuorumlogError:
                    await asyncio.sleep(0.1)
                else:
                    return

        task = admin.loop.spawn(create())
        self.cluster.run_until(task.done, LEVEL_WITHIN_S)  # settings wait until mixed builds are upgraded

    def _catch_up(self, workers: Workers) -> None:
        """Wait for as long as the group comes nearer: record by record, over slow disks, takes its time."""
        least = sys.maxsize

        def is_nearer() -> bool:
            return workers.done or 0 <= workers.lag < least

        while not workers.done:
            self.cluster.run_until(is_nearer, LEVEL_WITHIN_S)
            least = workers.lag

    def _heal(self) -> None:
        cluster = self.cluster
        for client in (*self._producers, *self._consumers, *self._transacting, *self._censors):
            client.finish()
        for workers in self._workers:
            workers.finish()
        for actor in filter(None, (self._rotator, self._bit_rot, self._kafka)):
            actor.finish()
        self.nemesis.stop()
        cluster.run(max(0.0, self.nemesis.pauses_end - cluster.events.now))
        healed = cluster.events.now
        probe = Producer(cluster, "probe", TOPIC, 1, 1e-9, 0)
        probe.send()
        cluster.run_until(lambda: probe.done, SERVES_WITHIN_S)
        self.outcome.healed_in_s = cluster.events.now - healed
        writers = (*self._producers, *self._transacting, *self._censors)
        cluster.run_until(lambda: all(writer.done for writer in writers), LEVEL_WITHIN_S)
        cluster.run_until(lambda: self.nemesis.done, LEVEL_WITHIN_S)
        for workers in self._workers:
            self._catch_up(workers)
        cluster.run_until(lambda: self._mixed is None or self._mixed.done, LEVEL_WITHIN_S)
        cluster.run_until(
            lambda: all(node.running for node in cluster.members()) and cluster.converged(),
            LEVEL_WITHIN_S,
        )
        if self._bit_rot is not None:
            self._bit_rot.await_repair(LEVEL_WITHIN_S)
            self.nemesis.faults["bit-rot"] = self._bit_rot.flips
        if self._rotator is not None:
            self._rotator.retire_keys(LEVEL_WITHIN_S)

    def _rewind(self) -> None:
        """Follow the runbook for a log whose time is ahead. Then a topic's records have to expire."""
        cluster = self.cluster
        cluster.true_time.correct_clocks()
        cluster.run(2.0)  # until the leader has heard all clocks
        rewind(cluster)
        if cluster.seed % 2:
            topic_id, history = cluster.history.topics[TOPIC], cluster.history
            partitions = [each for place, each in history.partitions.items() if place[0] == topic_id]
            # Retention is late by as long as the clocks were behind.
            cluster.run_until(
                lambda: all(each.start_at(history.last_index) == len(each.values) for each in partitions),
                cluster.events.now - 1000.0 + LEVEL_WITHIN_S,
            )
        cluster.run_until(cluster.converged, LEVEL_WITHIN_S)
        self.nemesis.faults["judged-after-a-step"] = cluster.true_time.judged

    def _sum_up(self, cpu_s: float) -> None:
        cluster, outcome = self.cluster, self.outcome
        outcome.cpu_s = cpu_s
        outcome.simulated_s = cluster.events.now - 1000.0
        outcome.acknowledged = cluster.history.acknowledged_count
        outcome.unknown = cluster.history.unknown_count
        outcome.reads = cluster.history.read_count
        outcome.digest = cluster.events.digest
        outcome.lines = cluster.lines
        if hasattr(self, "nemesis"):
            outcome.faults = self.nemesis.faults
        cluster.close()


def rewind(cluster: Cluster) -> None:
    """Set the log's time back to the cluster's clock."""
    admin = Client(cluster, "rewinder")
    request = service_pb2.SetSettingRequest(key="log.time", value="now").SerializeToString()

    async def call() -> None:
        while True:
            with contextlib.suppress(QuorumlogError):
                await admin.call("SetSetting", request, 5.0, write=True)
                return
            await asyncio.sleep(0.1)

    cluster.run_until(admin.loop.spawn(call()).done, LEVEL_WITHIN_S)


class Audit:
    """At the end each node is asked for everything that there is; files and states are compared."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self._cluster = cluster
        self._topic = topic
        self._client = Client(cluster, "audit")
        self._left, self._poll_at = "?", 0.0

    def check(self) -> None:
        """Raise Violation if a node does not serve an acknowledged record, or differs from another."""
        cluster = self._cluster
        for node in cluster.members():
            task = self._client.loop.spawn(self._read_all(f"{node.name}:9650"))
            cluster.run_until(task.done, LEVEL_WITHIN_S)
        try:
            cluster.run_until(self._is_clean, LEVEL_WITHIN_S)
        except Violation as violation:
            raise Violation(f"{violation}: redacted records are there. {self._left}") from None
        # A client that was given up may still have had something on its way while this one was reading.
        cluster.run_until(cluster.converged, LEVEL_WITHIN_S)
        nodes = cluster.members()
        self._equal("state", [node.machine.snapshot() for node in nodes])
        self._equal("chain", [node.consensus.log.last_chain for node in nodes])
        self._equal_segments()

    def _is_clean(self) -> bool:
        """Have all redacted records left the disks, and does every machine know it?"""
        if any(node.machine.redactions.topics for node in self._cluster.members()):
            return False
        now = self._cluster.events.now
        if now >= self._poll_at:  # it reads all disks
            self._poll_at, self._left = now + 1.0, next(self._redacted(), "")
        return not self._left

    def _redacted(self) -> Iterator[str]:
        """Yield where a redacted record still is."""
        for partition in self._cluster.history.partitions.values():
            for value in {partition.values[offset].split(b";")[0] + b";" for offset in partition.redacted}:
                for node in self._cluster.members():
                    for path, inode in node.disk.names.items():
                        if value in inode.cached:
                            yield f"{path.name} of {node.name} still has {value!r}"

    async def _read_all(self, address: str) -> None:
        history = self._cluster.history
        topic_id = history.topics[self._topic]
        for place, partition in sorted(history.partitions.items()):
            if place[0] != topic_id:
                continue
            offset, end = partition.start_at(history.last_index), len(partition.values)
            while offset < end:
                request = service_pb2.FetchRequest(
                    topic=self._topic, partition=place[1], offset=offset, max_bytes=1 << 20
                )
                try:
                    raw, _ = await self._cluster.calls.unary(
                        self._client.loop, address, "Fetch", request.SerializeToString(), ATTEMPT_TIMEOUT_S
                    )
                except NotCaughtUp:  # archive files are on their way
                    await asyncio.sleep(0.1)
                    continue
                except OffsetOutOfRange as error:  # retention goes on
                    history.out_of_range(address, self._topic, place[1], offset, error)
                    offset = max(offset, error.earliest)
                    continue
                response = service_pb2.FetchResponse.FromString(raw)
                history.read(f"audit at {address}", self._topic, place[1], offset, response)
                if not response.batches and response.next_offset <= offset:
                    self._cluster.fail(
                        f"audit at {address}: nothing at {offset} of {place}, the end is {end}"
                    )
                    return
                last = response.batches[-1] if response.batches else None
                offset = last.base_offset + last.header.span if last is not None else response.next_offset

    def _equal_segments(self) -> None:
        """Segments begin at the same entries and hold the same bytes, on whichever nodes have them."""
        seen: dict[int, tuple[str, bytes]] = {}
        for node in self._cluster.members():
            log = node.consensus.log
            bases = [segment.base for segment in log.segments]
            for base, next_base in zip(bases, [*bases[1:], log.last_index + 1], strict=True):
                raw, index = b"", base
                while index < next_base:
                    piece, count = log.read_raw(index, 1 << 20)
                    raw, index = raw + piece, index + count
                known = seen.setdefault(base, (node.name, raw))
                if known[1] != raw:
                    self._cluster.fail(f"segment {base} of {node.name} is not that of {known[0]}")
                    raise self._cluster.violation or Violation("segments differ")

    def _equal(self, what: str, values: Sequence[object]) -> None:
        if any(value != values[0] for value in values):
            self._cluster.fail(f"{what} differs between the nodes")
            raise self._cluster.violation or Violation(what)


def run(
    seed: int, nodes: int = 3, seconds: float = SECONDS, mix: str | None = None, *, traced: bool = False
) -> Outcome:
    """Run one seed."""
    return Run(seed, nodes, seconds, mix, traced=traced).execute()
