"""Steps of wall clocks, and the checker that judges delays and retention by the simulation's true time.

C1  a delayed job is not delivered before its delay has passed              delivered
C2  a record is not deleted by age while it is young                        deleted
C3  with correct clocks and after a rewind, every record expires            run.Run

Stuck jobs are found by the wait for the queue's end, during which the clocks stay wrong. The excuses here are
the limits in docs/reference/guarantees.md. All need wrong clocks on a majority, and a process that starts
afterwards.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from quorumlog.proto.features import Feature
from quorumlog.raft.cluster_clock import TOLERANCE_MS
from quorumlog.raft.maintenance.retention import CATCH_UP

if TYPE_CHECKING:
    from tests.explore.simulation.cluster import Cluster
    from tests.explore.simulation.node import Node

YEAR_S: Final = 365 * 86_400.0
STEPS_S: Final = (-900.0, -30.0, -5.0, 5.0, 30.0, 3_600.0, YEAR_S)  # true time begins at 1,000 s
RECORDED_WITHIN_S: Final = 1.5  # by an undisturbed leader
SLACK_S: Final = 2 * TOLERANCE_MS / 1000  # smaller steps are not noticed


class TrueTime:
    """See the module."""

    def __init__(self, cluster: Cluster) -> None:
        self.age_s = 0.0  # the only limit that deletes records; 0: there are others, so C2 is not checked
        self.judged = 0  # jobs and records, after a step and without an excuse
        self._cluster = cluster
        self._sent_s: dict[bytes, float] = {}
        self._stepped: set[str] = set()  # nodes whose clock has been wrong
        self._majority_since_s = math.inf  # when they became a majority, or enough to prevent one
        self._unrecorded = 0  # steps that no leader has surely recorded
        self._started_s = 0.0  # the newest process

    def set_clocks(self, nodes: Iterable[Node], offset_s: float) -> None:
        """Put these wall clocks so far from true time."""
        cluster = self._cluster
        for node in nodes:
            cluster.trace(f"{node.name}: its clock is {offset_s:+.1f} s from true time")
            node.wall_offset_s = offset_s
            self._stepped.add(node.name)
        if 2 * len(self._stepped) >= len(cluster.names):
            self._majority_since_s = min(self._majority_since_s, cluster.events.now)
            self._unrecorded += 1
            cluster.events.after(RECORDED_WITHIN_S, self._was_recorded, self._witness())

    def correct_clocks(self) -> None:
        """Put all wall clocks right."""
        if wrong := [node for node in self._cluster.nodes.values() if node.wall_offset_s]:
            self.set_clocks(wrong, 0.0)

    def _witness(self) -> tuple[int, int] | None:
        """Return the term and the processes' lives, if a leader hears all clocks and can record a step."""
        cluster, leader = self._cluster, self._cluster.leader
        if leader is None or not leader.machine.has(Feature.CLOCK_CHANGES) or cluster.blocked:
            return None
        nodes = cluster.nodes.values()
        is_whole = all(node.running and node.consensus.leader_id == leader.name for node in nodes)
        return (leader.consensus.term, sum(node.life for node in nodes)) if is_whole else None

    def _was_recorded(self, witness: tuple[int, int] | None) -> None:
        self._unrecorded -= witness is not None and witness == self._witness()

    def started(self) -> None:
        """A node's process starts."""
        self._started_s = self._cluster.events.now

    def sends(self, value: bytes) -> None:
        """A record or a job is sent for the first time."""
        self._sent_s.setdefault(value, self._cluster.events.now)

    def delivered(self, value: bytes, delay_s: float) -> None:
        """A worker gets a delayed job."""
        sent_s = self._sent_s[value]
        early_s = sent_s + delay_s - self._cluster.events.now
        has_restarted = self._started_s > sent_s
        if self._unrecorded and has_restarted:
            return
        self.judged += bool(self._stepped)
        if early_s > (SLACK_S if self._stepped and has_restarted else 0.0):
            self._cluster.fail(f"job {value!r} is delivered {early_s:.3f} s before its time")

    def deleted(self, value: bytes) -> None:
        """Retention deletes a record."""
        if not self.age_s or value not in self._sent_s or self._started_s >= self._majority_since_s:
            return
        self.judged += bool(self._stepped)
        age_s = self._cluster.events.now - self._sent_s[value]
        if age_s < self.age_s / (1 + CATCH_UP) - (SLACK_S if self._stepped else 0.0):
            self._cluster.fail(f"{value[:40]!r} is deleted at the age of {age_s:.1f} s, not {self.age_s} s")
