"""The feature level: which features entries may use, so that different releases compute the same state.

A node stops at an entry of an unknown level, because continuing would make its state diverge. So the level
is raised by a dedicated entry, and only after every member supports it.
proto/features.py lists the features of each level.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from quorumlog.node.machine.part import Context, Handler, Part, Parts
from quorumlog.node.machine.result import LevelSet, Refused
from quorumlog.proto import entry_pb2
from quorumlog.proto.entry import UnknownEntry as UnknownEntry
from quorumlog.proto.features import FLOOR_LEVEL, Feature
from quorumlog.proto.reason import Reason

NEWEST_LEVEL: Final = max(feature.level for feature in Feature)


class FeatureLevel(Part):
    """Holds the cluster's feature level, and applies the operation that raises it."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self.level = 0  # 0: the log has no command yet; the first one decides
        self.newest = NEWEST_LEVEL  # the highest level that this node supports
        self.floor = FLOOR_LEVEL  # the lowest level at which it accepts new commands
        self.birth_id = b""  # the cluster's id, from its first membership or from an upgrade

    def has(self, feature: Feature) -> bool:
        """Return whether the log may use a feature."""
        return self.level >= feature.level

    @property
    def is_below_floor(self) -> bool:
        """Whether the leader must raise the level before it accepts any other command."""
        return 0 < self.level < self.floor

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
        before, self.level = self.level, setting.level
        for part in self._parts:
            part.raise_level(before)
        if setting.birth_id and self.has(Feature.BIRTH_ID):
            self.birth_id = setting.birth_id
        return LevelSet(setting.level)
