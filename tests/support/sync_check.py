"""The check of raft/loop_guard.py, for a process that runs tests."""

import traceback

from quorumlog.raft import loop_guard
from quorumlog.storage.disk.files import SYNC_CHECKS


def check_syncs():
    """Fail any fsync on the loop of a serving node from now on. This replaces the check of a node process."""
    SYNC_CHECKS[:] = [_check_sync]


def _check_sync():
    """Exempt the backup tool: it has a process of its own, but tests run it beside an embedded log."""
    try:
        loop_guard.check()
    except AssertionError:
        modules = (frame.f_globals["__name__"] for frame, _ in traceback.walk_stack(None))
        if not any(name.startswith("quorumlog.backup.") for name in modules):
            raise
