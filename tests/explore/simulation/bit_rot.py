"""BitRot: bits flip in the files of one node, during all other faults of a random run.

The mix `compact` flips them in archive files. The mix `corruption` flips them in sealed log files and in all
indexes. The active log file is spared: a node does not start with corruption there, and has to be replaced.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

from quorumlog.storage.index import Index
from quorumlog.storage.repair.check import without_slots

if TYPE_CHECKING:
    from tests.explore.simulation.cluster import Cluster

FIRST_SEED: Final = 30_000_000  # of `compact`; lower seeds keep their meaning: tests name many of them


def has_bit_rot(seed: int, mix: str) -> bool:
    return mix == "corruption" or (mix == "compact" and seed >= FIRST_SEED and seed % 5 < 2)


class BitRot:
    """See the module. Create it before the nodes start."""

    def __init__(self, cluster: Cluster, mix: str) -> None:
        self.flips = 0
        self._suffixes = (".data",) if mix == "compact" else (".log", ".index")
        self._intact: dict[tuple[Path, int], int] = {}  # by file and position: the byte that has to return
        self._cluster = cluster
        self._node = cluster.nodes[cluster.random.choice(cluster.names)]
        self._node.settings = {"scrub_bytes_per_s": 1 << 20, "scrub_period_s": 10.0}
        self._pause_s = cluster.random.choice((0.5, 3.0))
        self._is_finished = False
        cluster.events.after(self._pause_s, self._strike)

    def finish(self) -> None:
        """Flip no more bits."""
        self._is_finished = True

    def await_repair(self, within_s: float) -> None:
        """Run until each damaged file is repaired or gone. Raises Violation."""
        self._cluster.run_until(self._is_repaired, within_s)

    def _strike(self) -> None:
        if self._is_finished:
            return
        cluster = self._cluster
        if paths := self._targets():
            path = cluster.random.choice(paths)
            self._flip(path, cluster.random.randrange(self._node.disk.names[path].size))
        cluster.events.after(cluster.random.expovariate(1 / self._pause_s), self._strike)

    def _targets(self) -> list[Path]:
        return sorted(
            path
            for path, inode in self._node.disk.names.items()
            if path.suffix in self._suffixes
            and inode.size
            and (path.suffix == ".index" or self._is_final(path))
        )

    def _is_final(self, path: Path) -> bool:
        """Have all members sealed it? The nemesis may wipe one more copy."""
        proof = path if path.suffix == ".data" else path.with_suffix(".view")
        return all(proof in node.disk.names for node in (self._node, *self._cluster.members()))

    def _flip(self, path: Path, position: int) -> None:
        disk = self._node.disk
        inode = disk.names[path]
        before = bytes(inode.cached)
        self._cluster.trace(f"bit rot: byte {position} of {path.name} at {self._node.name}")
        disk.flip(path, position, self._cluster.random.randrange(8))
        self._node.is_damaged = True
        self.flips += 1
        is_unused = path.suffix == ".log" and without_slots(before) == without_slots(bytes(inode.cached))
        if self._is_final(path) and not is_unused:
            self._intact.setdefault((path, position), before[position])

    def _is_repaired(self) -> bool:
        return all(self._is_intact(*place) for place in self._intact if place[0] in self._node.disk.names)

    def _is_intact(self, path: Path, position: int) -> bool:
        disk = self._node.disk
        if path.suffix == ".index":  # it is not synced: a power loss may have torn it before the flip
            return Index.load(disk.open(path), int(path.stem)) is not None
        return disk.names[path].cached[position] == self._intact[path, position]
