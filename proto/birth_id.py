"""The birth id: a cluster's unique id, which distinguishes clusters with the same name.

It is a hash of the first membership entry, which contains the random ids of the nodes' data directories. In a
restored cluster it begins with a hash of the backup, which the nodes know before that entry exists.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

from quorumlog.proto.token import BIRTH_ID_BYTES

_ORIGIN_BYTES: Final = 8


def origin_of(state: bytes) -> bytes:
    """Hash a backup's snapshot. The id of a cluster restored from that backup starts with this hash."""
    return blake2b(state, digest_size=_ORIGIN_BYTES).digest()


def birth_id_of(origin: bytes, first_membership: bytes) -> bytes:
    """Derive a cluster's unique id from its first membership and, after a restore, the backup's hash."""
    return origin + blake2b(first_membership, digest_size=BIRTH_ID_BYTES).digest()[len(origin) :]


def may_be_same(one: bytes, other: bytes) -> bool:
    """Return whether two cluster ids may identify the same cluster.

    An id may be incomplete: empty if a node does not know it yet, or only a prefix just after a restore.
    """
    return one.startswith(other) or other.startswith(one)
