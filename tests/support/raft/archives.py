"""A simulated cluster with a compacted topic."""

from __future__ import annotations

import itertools
from collections.abc import Coroutine
from pathlib import Path
from typing import Any, TypeVar

import pytest

from quorumlog.node.cleaner import cleaner, planner
from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.raft.maintenance import archive_keeper, retention
from quorumlog.storage.format import new_archive_sum
from quorumlog.storage.log import LogOptions
from tests.explore.simulation.cluster import Cluster
from tests.explore.simulation.node import GROUP, Node
from tests.explore.simulation.program import Program
from tests.explore.simulation.run import TOPIC, Audit

T = TypeVar("T")
ARCHIVE = GROUP / "archive"
TINY = LogOptions(segment_bytes=16 << 10, segment_entries=5, reserve_bytes=16 << 10)


@pytest.fixture(autouse=True)
def eager_cleaning(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.5)
    monkeypatch.setattr(planner, "COMPACT_BYTES", 1)
    monkeypatch.setattr(planner, "NEW_SHARE", 1 << 30)
    monkeypatch.setattr(planner, "FREED_BYTES", 1)
    monkeypatch.setattr(archive_keeper, "WANTED_S", 1.0)


class Compacted:
    """Three nodes with a topic that has been compacted once."""

    def __init__(self, policy: str = "always", **settings: Any) -> None:
        self.cluster = Cluster(3, seed=1, options=TINY)
        self.cluster.retention = RetentionLimits(replay_bytes=0, clean_undo_s=0.0)
        self.cluster.history.keys = 3
        for node in self.cluster.nodes.values():
            node.settings = settings
        self.cluster.start()
        self.leader = self.cluster.await_leader()
        self.follower, self.other = (node for node in self.cluster.members() if node is not self.leader)
        self._program = Program(self.cluster, "program")
        self.client = self._program.client
        self._numbers = itertools.count()
        self.do(self.client.set_setting("log.sync", policy))
        self.do(self.client.create_topic(TOPIC, cleanup="compact", delete_retention="2s"))
        self.put(b"ada")
        self.put(b"bob")
        self.fill()
        self.settle()

    def do(self, work: Coroutine[Any, Any, T]) -> T:
        task = self._program.loop.spawn(work)
        self.cluster.run_until(task.done, 60.0)
        return task.result()

    def put(self, key: bytes, *, deletes: bool = False) -> int:
        """Write a record, and return its offset."""
        name = b"record-%d;" % next(self._numbers)
        self.cluster.history.sends(name)

        async def send() -> int:
            value, headers = (None, {"name": name}) if deletes else (name, None)
            return (await self.client._shared_producer.send(TOPIC, value, key, headers)).offset

        return self.do(send())

    def fill(self) -> None:
        """Finish a segment, so that another compaction is due."""
        for _ in range(TINY.segment_entries + 1):
            self.put(b"filler")

    def settle(self) -> None:
        """Wait until each running node has exactly the files that the log names, all of them intact."""
        self.cluster.run(retention.CHECK_S + 3 * cleaner.PAUSE_S)  # the cleaner's clock ticks once a second
        self.cluster.run_until(lambda: all(_is_tidy(node) for node in self.cluster.members() if node.running))

    def end(self) -> None:
        """Heal; every node must serve all that compaction has to keep, and hold no redacted record."""
        self.cluster.heal()
        self.do(self.client.set_setting("log.sync", "always"))  # the audit waits for durable logs
        self.cluster.run_until(self.cluster.converged)
        self.settle()
        Audit(self.cluster, TOPIC).check()
        self.cluster.close()


def files_of(node: Node) -> dict[Path, bytes]:
    names = node.disk.names.items()
    return {path: bytes(inode.cached[: inode.size]) for path, inode in names if path.parent == ARCHIVE}


def _is_tidy(node: Node) -> bool:
    named = {file for topic in node.machine.archives.topics.values() for file in topic.files}
    found = {path.name: _sum_of(content) for path, content in files_of(node).items()}
    return bool(named) and found == {f"{file:020}.data": file for file in named}


def _sum_of(content: bytes) -> int:
    summed = new_archive_sum()
    summed.update(content)
    return int.from_bytes(summed.digest(), "little")
