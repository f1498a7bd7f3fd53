"""Decides when the requests of a call stop counting against the request budget."""

from __future__ import annotations

from typing import Final

from quorumlog.node.requests.request_budget import Charge
from quorumlog.proto.methods import Method

# These streams send exactly one response for each request, in order.
_ANSWERED_IN_ORDER: Final = frozenset((Method.PRODUCE_STREAM, Method.RECORDS_PRODUCE_STREAM))


class CallCharges:
    """The charges of the requests that a call has received.

    A produce stream holds a request until its response. Any other call holds it until it reads the next one.
    """

    __slots__ = ("_answers_in_order", "_has_read", "held")

    def __init__(self, method: Method) -> None:
        self.held: list[Charge] = []  # oldest first
        self._answers_in_order = method in _ANSWERED_IN_ORDER
        self._has_read = False

    def before_read(self) -> None:
        if self._has_read and not self._answers_in_order and self.held:
            self.held.pop(0).release()
        self._has_read = True

    def before_write(self) -> None:
        if self._answers_in_order and self.held:
            self.held.pop(0).release()

    def close(self) -> None:
        while self.held:
            self.held.pop().release()
