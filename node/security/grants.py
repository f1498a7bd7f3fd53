"""Each client's permissions: from the node's grants file and the log, or from the roles in its certificate.

If the node has a grants file, or the replicated log has any grant, then only those grants count, and roles in
certificates are ignored. Otherwise a certificate has only the roles that it names. A user with a password
always needs a grant.

After a restart, a node does not know the replicated grants until it has caught up with the log. Until then it
serves the clients in its grants file, and other clients must use another node.

Changes to the file apply within a second, also to open streams. If it is unreadable, the old grants remain.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence
from pathlib import Path

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.grants import UNSEEN_ROLES, BadTable, Grant, GrantTable, granted, load, pattern
from quorumlog.node.config.node_config import ConfigError, unreadable
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.proto import entry_pb2
from quorumlog.proto.identity import AUDIT, AUDIT_TOPIC, PRODUCE, Identity
from quorumlog.proto.reason import Reason

logger = logging.getLogger(__name__)

_RECHECK_S = 1.0
_OF_AUDITOR = (Grant(frozenset((PRODUCE,)), pattern((AUDIT_TOPIC,))),)


class Grants:
    """Looks up the grants of clients. Called from the event loop, once for every call."""

    def __init__(self, file: Path | None) -> None:
        """Load the grants file, if there is one. Raises ConfigError if it is unreadable or invalid."""
        self._file = file
        self._table: GrantTable | None = None
        self._stamp: tuple[int, int, int] | None = None
        self._checked_s = time.monotonic()
        self._raft_group: RaftGroup | None = None
        self._knows_log = True  # False while grants from before this node's start may be unapplied
        # The replicated grants and roles, and the table built from them.
        self._agreed: tuple[object, object, GrantTable] = (), (), GrantTable()
        if file is not None:
            try:
                self._stamp, self._table = _stamp(file), load(file)
            except PermissionError as error:
                raise unreadable("authorization.grants", file) from error
            except (OSError, BadTable) as error:
                raise ConfigError("configuration", "authorization.grants", f"{file}: {error}") from error

    def follow(self, raft_group: RaftGroup) -> None:
        """From now on, also use the grants that are replicated in this Raft group's log."""
        self._raft_group, self._knows_log = raft_group, False
        # Between two applies a follower is rarely current while single writes keep coming.
        raft_group.consensus.on_applied.append(self._note_known)

    @property
    def are_known(self) -> bool:
        """Whether this node has applied the grants that were committed before it started."""
        self._note_known()
        return self._knows_log

    def _note_known(self) -> None:
        if not self._knows_log and self._raft_group is not None:
            self._knows_log = self._raft_group.is_current

    def of(self, client: Identity) -> Sequence[Grant]:
        """Return the client's current grants. Raises Refusal if they are not known yet."""
        if AUDIT in client.roles:
            return _OF_AUDITOR
        in_file = self.in_file(client)
        if not self.are_known:
            if in_file:
                return in_file
            raise Refusal(Reason.NOT_CAUGHT_UP, "this node has not loaded the grants yet; retry later")
        return granted(client, in_file, self._in_log())

    def of_absent(self, name: str) -> Sequence[Grant]:
        """Return the most that a client other than the caller can have. Raises Refusal, as `of` does."""
        grants = self.of(Identity(name))
        return grants if self.are_defined else (UNSEEN_ROLES,)

    @property
    def are_defined(self) -> bool:
        """Whether a grants file or a grant in the log takes the place of the roles in certificates."""
        return self._table is not None or bool(self._in_log().entries)

    def user(self, name: str) -> entry_pb2.User | None:
        """Return the user with this name, or None. Raises Refusal if this node has not caught up yet."""
        if self._raft_group is None or not self.are_known:
            raise Refusal(Reason.NOT_CAUGHT_UP, "this node has not loaded the users yet; retry later")
        return self._raft_group.machine.access.users.get(name)

    def users_secret(self) -> bytes:
        """Return a stable secret that all nodes share, to derive fake SCRAM salts for unknown users."""
        users = self._raft_group.machine.access.users.values() if self._raft_group is not None else ()
        oldest = min(users, key=lambda user: user.version, default=None)
        return oldest.verifiers[0].server_key if oldest is not None else b""

    def in_file(self, client: Identity) -> Sequence[Grant] | None:
        """Return a client's grants in this node's grants file, or None if there is no such file."""
        self._reload_if_changed()
        return self._table.of(client.name) if self._table is not None else None

    def _in_log(self) -> GrantTable:
        if self._raft_group is None:
            return self._agreed[2]
        access = self._raft_group.machine.access
        if self._agreed[0] is not access.grants or self._agreed[1] is not access.roles:
            self._agreed = access.grants, access.roles, GrantTable.agreed(access.grants, access.roles)
        return self._agreed[2]

    def _reload_if_changed(self) -> None:
        now_s = time.monotonic()
        if self._file is None or now_s - self._checked_s < _RECHECK_S:
            return
        self._checked_s = now_s
        try:
            stamp = _stamp(self._file)
            if stamp == self._stamp:
                return
            self._stamp, self._table = stamp, load(self._file)
        except (OSError, BadTable) as error:
            logger.error("%s: cannot read the grants; keeping the previous ones: %s", self._file, error)
        else:
            logger.info("%s: reloaded %d grants", self._file, len(self._table.entries))


def _stamp(file: Path) -> tuple[int, int, int]:
    stat = file.stat()
    return stat.st_ino, stat.st_size, stat.st_mtime_ns
