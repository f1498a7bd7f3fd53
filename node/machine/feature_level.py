"""The feature level: which features entries may use, so that different releases compute the same state.

A node stops at an entry of an unknown level, because continuing would make its state diverge. So the level
is raised by a dedicated entry, and only after every member supports it.

    level 1   topics, appends, idempotent producers, retention of the whole log
    level 2   guards, transactions, named producers
    level 3   Kafka batches, producers, groups and topic configs; usage counts of encryption keys; clock jumps
              and rewinds; a compaction can still be undone after archiving; new redactions do not delay
              pending ones; topics store their last compaction, and their end offsets at a restore
    level 4   the upgrade entry carries the cluster's id; incremental compaction; merging of archived batches;
              topics store their last write; the log's size limit counts indexes and snapshots; timestamps in
              offset indexes; higher group limits and group expiry; recently used producers are not evicted;
              Kafka leader epochs and LogAppendTime; the role `describe`; Kafka transactions; tiered storage

Levels 1 to 4 are released, and never change. Even a new field of an existing operation needs a new level.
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
EPOCHS_LEVEL: Final = 4
TIMESTAMPS_LEVEL: Final = 4  # offset indexes store the largest timestamps; an older scrub rejects that
TRANSACTIONS_LEVEL: Final = 4  # those of Kafka producers
TIERING_LEVEL: Final = 4
MERGE_LEVEL: Final = 4  # archive files and backups may hold merged batches


class FeatureLevel(Part):
    """Holds the cluster's feature level, and applies the operation that raises it."""

    def __init__(self, _parts: Parts) -> None:
        self.level = 0  # 0: the log has no command yet; the first one decides
        self.newest = NEWEST_LEVEL  # the highest level that this node supports
        self.on_birth_id: Callable[[bytes], None] = lambda birth_id: None

    def begin(self, level: int) -> None:
        """Set the log's initial feature level from an entry's header, unless the log already has one."""
        if not self.level:
            self.level = level or 1

    def check_known(self, level: int, where: str) -> None:
        """Raise UnknownEntry if this release does not support the feature level."""
        if level > self.newest:
            raise UnknownEntry(f"{where}: feature level: expected at most {self.newest}, got {level}")

    def operations(self) -> Mapping[str, Handler[Any, Any]]:
        """Return the handler of set_feature_level, which is allowed at every feature level."""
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
