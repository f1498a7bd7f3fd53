"""Limits how fast passwords can be guessed. No I/O; the clock is an argument.

Limits are per source address. A limit per user alone would let anyone lock that user out.
"""

from __future__ import annotations

import ipaddress
from collections import OrderedDict
from typing import Final, NamedTuple
from urllib.parse import unquote

REMEMBERED_MAX: Final = 20_000


class Limit(NamedTuple):
    """Allows a burst of failures, then one after each pause."""

    burst: int
    pause_s: float


OF_USER: Final = Limit(20, 1.0)  # per user and address
# Higher, so that one program with an old password does not block others on its host.
OF_ADDRESS: Final = Limit(100, 0.1)


class LoginRateLimiter:
    """Limits how fast passwords can be guessed.

    Limits are per source address, because a limit per user alone would let anyone lock that user out. An
    attempt counts as a failure until it succeeds, so parallel guesses gain nothing.
    """

    def __init__(self) -> None:
        # When each key's failures expire; least recently used first.
        self._forgiven_s: OrderedDict[str, float] = OrderedDict()

    def begin(self, peer: str, user: str, now_s: float) -> bool:
        """Count an attempt. Return False if there were too many, and this one is not allowed."""
        forgiven_s = {}
        for key, limit in _limits(peer, user).items():
            owed_s = max(0.0, self._forgiven_s.get(key, now_s) - now_s)
            if round(owed_s / limit.pause_s, 3) > limit.burst - 1:
                return False
            forgiven_s[key] = now_s + owed_s + limit.pause_s
        for key, moment_s in forgiven_s.items():
            self._forgiven_s[key] = moment_s
            self._forgiven_s.move_to_end(key)
        while len(self._forgiven_s) > REMEMBERED_MAX:
            self._forgiven_s.popitem(last=False)
        return True

    def succeeded(self, peer: str, user: str) -> None:
        """Refund one attempt. Earlier failures still count."""
        for key, limit in _limits(peer, user).items():
            if key in self._forgiven_s:
                self._forgiven_s[key] -= limit.pause_s


def _limits(peer: str, user: str) -> dict[str, Limit]:
    source = _source(peer)
    return {source: OF_ADDRESS, f"{source} {user}": OF_USER}


def _source(peer: str) -> str:
    """Return the host of "ipv4:10.0.0.1:5000". For IPv6 return the /64, which one machine usually owns."""
    host = unquote(peer).partition(":")[2].rpartition(":")[0].strip("[]")
    try:
        address = ipaddress.IPv6Address(host)
    except ValueError:
        return host
    return str(address.ipv4_mapped or address.packed[:8].hex())
