"""Tells the operator which Kafka features clients ask for in vain."""

from __future__ import annotations

import asyncio
import logging
import math
from typing import Final

logger = logging.getLogger(__name__)

REPEAT_S: Final = 60.0


class UnservedLog:
    """Logs each missing feature at most once a minute, with one of the clients that asked for it."""

    def __init__(self) -> None:
        self._logged_s: dict[str, float] = {}

    def report(self, client_id: str, peer: str, problem: str, feature: str = "") -> None:
        """Log a request that is not served. Name its `feature` if `problem` quotes the request."""
        now_s, key = asyncio.get_running_loop().time(), feature or problem
        if now_s >= self._logged_s.get(key, -math.inf) + REPEAT_S:
            self._logged_s[key] = now_s
            logger.warning("cannot serve Kafka client %r at %s: %s", client_id[:100], peer, problem)
