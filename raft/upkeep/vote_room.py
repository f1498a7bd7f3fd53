"""VoteRoom: makes sure that a new term and a vote can be saved, before the engine hears of them.

HardState writes them on the loop. On a full disk the process would end, and on a disk that hangs it could not
even answer any more.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from quorumlog.raft.engine.hard_state import SPARES
from quorumlog.raft.replication.leader import Leader
from quorumlog.raft.site import Site
from quorumlog.storage.errors import NoSpace

PREPARE_S: Final = 1.0  # how often the node looks for room, while there is none


class VoteRoom:
    """See the module."""

    def __init__(self, site: Site, leader: Leader, would_block: Callable[[], bool]) -> None:
        """`would_block` says whether the event loop must not wait for the disk now."""
        self._hard_state = site.hard_state
        self._alarms = site.alarms
        self._leader = leader
        self._would_block = would_block
        self._prepare_at = 0.0

    def has(self, saves: int = SPARES) -> bool:
        """Can a term or a vote be saved so many times now?"""
        if self._would_block():
            return False
        try:
            self._hard_state.prepare(saves)
        except NoSpace as error:
            self._alarms.disk_full(error)
            return False
        return True

    def deadline(self) -> float:
        """Return when to look for room. Not while leading others: it syncs on the loop, and a slow disk would
        cost heartbeats.
        """
        return math.inf if self._leader.leads_others or self._hard_state.is_prepared else self._prepare_at

    def tick(self, now: float) -> None:
        """Look for room."""
        self._prepare_at = now + PREPARE_S
        self.has()
