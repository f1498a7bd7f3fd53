"""HttpCall: the Call of a request that a browser, a probe or a scraper makes."""

from __future__ import annotations

from typing import Final

from quorumlog.node.service.call import Caller

_WAIT_S: Final = 2.0  # for a majority to confirm that a topic does not exist
_SHARE_BYTES: Final = 256 * 1024


class HttpCall:
    """Implements Call for an HTTP request."""

    may_forward: Final = False
    owner: Final = "http"

    def __init__(self, caller: Caller) -> None:
        self.caller = caller

    def time_left_s(self, default_s: float) -> float:
        """Return a short timeout, to keep the status page responsive."""
        return min(default_s, _WAIT_S)

    def share(self) -> int:
        return _SHARE_BYTES

    async def reserve(self, size: int) -> None:
        """Do nothing: HttpConnection bounds the unsent data."""
