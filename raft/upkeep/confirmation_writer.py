"""ConfirmationWriter: keeps what the data directories of peers have confirmed in a file.

It replaces the file when a segment begins here and when a peer comes with another directory or process. So
the file trails by a segment at most, and costs little.
"""

from __future__ import annotations

import logging
import math
from functools import partial
from typing import Final

from quorumlog.proto.peer_pb2 import Confirmed
from quorumlog.raft.base.errors import fail
from quorumlog.raft.site import Site
from quorumlog.raft.upkeep.confirmation_file import NAME, encode, load
from quorumlog.raft.upkeep.confirmations import Confirmations
from quorumlog.storage.errors import NoSpace, SyncFailed
from quorumlog.storage.files import NO_SPACE_ERRORS, replace_file

logger = logging.getLogger(__name__)

RETRY_S: Final = 1.0  # after the disk was full


class ConfirmationWriter:
    """Reads the file when the node starts, and writes it in the thread that seals; at most one write is under
    way.
    """

    def __init__(self, site: Site, confirmations: Confirmations) -> None:
        self.busy = False
        self._confirmations = confirmations
        self._log = site.log
        self._files = site.hard_state.files
        self._path = site.hard_state.path.with_name(NAME)
        self._worker = site.host.seal_worker
        self._clock = site.host.clock
        self._base = 0  # of the log's last segment at the newest write; 0: this process has not written yet
        self._retry_at = 0.0
        self._lacks_room = False
        confirmations.take(load(self._files, self._path))
        confirmations.is_urgent = False

    def deadline(self) -> float:
        """Return when to write."""
        is_needed = self._confirmations.is_urgent or self._log.bases[-1] != self._base
        return self._retry_at if is_needed and not self.busy else math.inf

    def tick(self, now: float) -> None:
        """Write."""
        base = self._log.bases[-1]
        self.busy = True
        self._confirmations.is_urgent = False
        write = partial(self._write, self._confirmations.to_wire())
        self._worker.submit(write, partial(self._done, base))

    def _write(self, confirmed: list[Confirmed]) -> None:
        try:
            replace_file(self._files, self._path, partial(encode, confirmed))
        except OSError as error:
            if error.errno in NO_SPACE_ERRORS:
                raise NoSpace(f"{self._path}: {error}") from error
            raise SyncFailed(f"{self._path}: {error}") from error

    def _done(self, base: int, error: BaseException | None) -> None:
        self.busy = False
        if isinstance(error, NoSpace):
            if not self._lacks_room:  # it tries again and again
                logger.warning("the confirmations of peers are not written yet: %s", error)
            self._lacks_room = True
            self._confirmations.is_urgent = True
            self._retry_at = self._clock() + RETRY_S
        elif error is not None:
            fail(error)
        else:
            self._base = base
            self._lacks_room = False
