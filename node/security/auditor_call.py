"""AuditorCall: the call in which a node writes to the audit topic. A follower forwards it like any other."""

from __future__ import annotations

import math

from quorumlog.node.security.access import Access, Certified
from quorumlog.node.security.grants import Grants
from quorumlog.proto.identity import AUDITOR
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import MIB


class AuditorCall:
    """See Call."""

    caller = Access(Method.PRODUCE, Certified(AUDITOR, math.inf), "", Grants(None), None)
    owner = AUDITOR.name
    may_forward = True

    def time_left_s(self, default_s: float) -> float:
        """See Call."""
        return default_s

    def share(self) -> int:
        """See Call."""
        return MIB

    async def reserve(self, size: int) -> None:
        """See Call: the response is not sent anywhere."""
