"""The feature level: which features entries may use, so that different builds compute the same state.

A node stops at an entry of an unknown level, because continuing would make its state diverge. So the level
is raised by a dedicated entry, and only after every member supports it.

    level 1   topics, appends, idempotent producers, retention of the whole log
    level 2   guards, transactions, producers with names
    level 3   undo and compaction state survive moves, redactions finish in rounds; topics note their
              last compaction, and where they ended when they were restored; encryptions are counted;
              rewinds of the append time, and jumps of the cluster's clock; Kafka's batches, producers, groups
              and topic configs
    level 4   the entry that raises the level carries the cluster's id, which the first release did not store;
              compaction in steps; topics note their last batch; the size limit counts derived files;
              merged batches; timestamps in views; more groups and their expiry; recent producers are kept

A level's features are in at least one release. A new field of a known operation needs a new level, too.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from quorumlog.node.machine.part import Context, Handler, Part, Parts
from quorumlog.node.machine.result import LevelSet, Refused
from quorumlog.proto import entry_pb2
from quorumlog.proto.entry import UnknownEntry as UnknownEntry
from quorumlog.proto.reason import Reason

NEWEST_LEVEL: Final = 4
CAPACITY_LEVEL: Final = 4  # more groups, group expiry, and no eviction of recent producers
KAFKA_LEVEL: Final = 3
CLEANER_LEVEL: Final = 4
BIRTH_ID_LEVEL: Final = 4
TIMESTAMPS_LEVEL: Final = 4  # offset indexes store the largest timestamps; an older scrub rejects that
MERGE_LEVEL: Final = 4  # archive files and backups may hold merged batches


class FeatureLevel(Part):
    """The log's feature level. The machine saves it in snapshots itself, because it must be loaded first."""

    def __init__(self, _parts: Parts) -> None:
        self.level = 0  # 0: the log has no command yet; the first one decides
        self.newest = NEWEST_LEVEL  # the highest level that this node supports
        self.on_birth_id: Callable[[bytes], None] = lambda birth_id: None

    def begin(self, level: int) -> None:
        """Check the feature level of an entry with commands. The first such entry sets the log's level."""
        if not self.level:
            self.level = level or 1

    def check_known(self, level: int, where: str) -> None:
        """Raise UnknownEntry if this node does not know the level."""
        if level > self.newest:
            raise UnknownEntry(f"{where}: feature level: expected at most {self.newest}, got {level}")

    def operations(self) -> Mapping[str, Handler[Any, Any]]:
        """Return the upgrade operation. It belongs to level 1, so that a log at any level can use it."""
        return {"set_feature_level": Handler(self._check, self._apply)}

    def load(self, snapshot: entry_pb2.StateSnapshot) -> Callable[[], None]:
        return partial(setattr, self, "level", snapshot.feature_level)

    def _check(self, setting: entry_pb2.SetFeatureLevel, _context: Context) -> Refused | None:
        if setting.level >= self.level:  # a repeat is not an error
            return None
        problem = f"feature level: cannot be lowered from {self.level} to {setting.level}"
        return Refused(Reason.BAD_REQUEST, problem)

    def _apply(self, setting: entry_pb2.SetFeatureLevel, _finding: None, context: Context) -> LevelSet:
        self.check_known(setting.level, f"entry {context.raft_index}")
        self.level = setting.level
        if setting.birth_id and setting.level >= BIRTH_ID_LEVEL:
            self.on_birth_id(setting.birth_id)
        return LevelSet(setting.level)
