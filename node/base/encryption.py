"""This node's encryption keys, and the one that the cluster uses for new records."""

from __future__ import annotations

from collections.abc import Callable

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.machine import LogMachine
from quorumlog.proto import batch_pb2
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.reason import Reason
from quorumlog.storage.format.keyring import NO_KEYS, Keyring


class Encryption:
    """Encrypts batches on the leader before they are proposed, so that all replicas store the same bytes."""

    def __init__(
        self, machine: LogMachine, keyring: Keyring = NO_KEYS, is_alone: Callable[[], bool] = lambda: True
    ) -> None:
        """Encrypt with the keys in `keyring`. `is_alone` returns whether the cluster has just this node."""
        self.keyring = keyring  # replaced when its source changes
        # Set by KeyService on the leader, while the log has no key yet.
        self.first_key_id: int | None = None  # 0: records stay unencrypted for now; None: appends are refused
        self.why_not_first = ""  # why this node's first key cannot be used
        self._current_key = machine.current_key
        self._is_alone = is_alone

    @property
    def key_id(self) -> int:
        """The id of the key for new records; 0 if there is none."""
        return self._choice() or 0

    @property
    def is_off(self) -> bool:
        """Whether new records are stored unencrypted."""
        return self._choice() == 0

    @property
    def lacks_key(self) -> bool:
        """Whether the cluster uses a key that this node does not have."""
        return self.key_id not in (0, *self.keyring.ids)

    def encrypt(self, header: batch_pb2.BatchHeader, body: bytes) -> bytes:
        """Return the body as the log stores it, and change `header` to match. Raises KeyMissing, Refusal."""
        key_id = self._choice()
        if key_id is None:
            if self.why_not_first:
                raise Refusal(Reason.KEY_MISSING, self.why_not_first)
            raise Refusal(
                Reason.BUSY, "the leader is checking that every member has the encryption key; retry"
            )
        if key_id:
            body = self.keyring.encrypt_body(key_id, body, header.body_crc32c)
            header.key_id, header.body_size, header.body_crc32c = key_id, len(body), crc32c(body)
        return body

    def _choice(self) -> int | None:
        agreed, own = self._current_key.key_id, self.keyring.ids
        if agreed is not None:
            return agreed
        if not own:
            return 0
        return own[0] if self._is_alone() else self.first_key_id
