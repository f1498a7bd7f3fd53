"""HttpCall: the Call of a request that a browser, a probe or a scraper makes."""

from __future__ import annotations

from typing import Final

from quorumlog.node.service.call import Caller

_WAIT_S: Final = 2.0  # for a majority to confirm that a topic is unknown
_SHARE_BYTES: Final = 256 * 1024


class HttpCall:
    """See the module; Call describes the methods."""

    may_forward: Final = False
    owner: Final = "http"

    def __init__(self, caller: Caller) -> None:
        self.caller = caller

    def time_left_s(self, default_s: float) -> float:
        """See Call: the viewer of a page does not wait for long."""
        return min(default_s, _WAIT_S)

    def share(self) -> int:
        return _SHARE_BYTES

    async def reserve(self, size: int) -> None:
        """See Call: connection.py bounds the data that HTTP's readers leave."""
