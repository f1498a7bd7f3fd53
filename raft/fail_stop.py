"""Ends the process when an exception escapes a replica, since that means a bug or a failed disk."""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from typing import NoReturn

from quorumlog.proto.entry import UnknownEntry
from quorumlog.raft.base.errors import (
    EXIT_BUG,
    EXIT_DAMAGED,
    EXIT_DIRECTORY_GONE,
    EXIT_SYNC_FAILED,
    EXIT_TOO_OLD,
    WHEN_DAMAGED,
    WHEN_GONE,
    Fatal,
)
from quorumlog.storage.disk.files import lacks_descriptors
from quorumlog.storage.errors import Corrupt, DirectoryGone, SyncFailed
from quorumlog.storage.format.frame import BadFrame
from quorumlog.storage.log import Log

logger = logging.getLogger(__name__)


class FailStop:
    """Runs calls into the replica, and exits the process with a specific code if one raises.

    An embedded log must not exit its host program. There `why_failed` is set instead, and all later calls are
    skipped, so the node writes and acknowledges nothing more.
    """

    def __init__(
        self, log: Log, failed: Callable[[], None], fatal: Callable[[int, str], None] | None = None
    ) -> None:
        """Set the callbacks for a fatal error: `failed` runs first, then `fatal` ends the process."""
        self.why_failed: str | None = None
        self._log = log
        self._failed = failed
        self._fatal = fatal or exit_at_once

    def run(self, work: Callable[[], object]) -> object:
        """Return `work()`. Any exception is fatal, except BadFrame (bad data from a peer): it is raised."""
        if self.why_failed is not None:
            return None
        try:
            return work()
        except BadFrame:
            raise
        except Exception as error:  # noqa: BLE001  whatever it is, the process must not go on
            self.fail(error)
            return None

    def fail(self, error: Exception) -> None:
        """End the process for an error that escaped the replica, wherever it was called from."""
        gone = error if isinstance(error, DirectoryGone) else self._gone()
        if gone is not None:  # then any other error came from that
            self._end(EXIT_DIRECTORY_GONE, str(gone), f"; {WHEN_GONE}", error)
        elif lacks_descriptors(error):  # amid a step that can be neither finished nor undone
            self._end(EXIT_SYNC_FAILED, f"no file descriptor is left: {error}", "; restart the node", error)
        elif isinstance(error, Fatal):
            advice = f"; {WHEN_DAMAGED}" if error.exit_code == EXIT_DAMAGED else ""
            self._end(error.exit_code, str(error), advice, error)
        elif isinstance(error, Corrupt):
            self._end(EXIT_DAMAGED, str(error), f"; {WHEN_DAMAGED}", error)
        elif isinstance(error, SyncFailed):
            self._end(EXIT_SYNC_FAILED, f"I/O failed; the state of the disk is unknown: {error}", "", error)
        elif isinstance(error, UnknownEntry):  # no bug: a traceback would only hide the advice
            self._end(EXIT_TOO_OLD, str(error), "", None)
        else:  # nothing that this process says can be trusted
            self._end(EXIT_BUG, f"internal error, an invariant does not hold: {error!r}", "", error)

    def _gone(self) -> DirectoryGone | None:
        try:
            self._log.check_directory()
        except DirectoryGone as gone:
            return gone
        return None

    def _end(self, exit_code: int, why: str, advice: str, error: Exception | None) -> None:
        self.why_failed = why
        self._failed()
        logger.critical("fatal error, exiting: %s%s", why, advice, exc_info=error)
        self._fatal(exit_code, why)


def exit_at_once(exit_code: int, message: str) -> NoReturn:
    """End the process without a shutdown, after its log messages are written."""
    logging.shutdown()
    os._exit(exit_code)
