"""ProcessSpan: records that the program works on."""

from __future__ import annotations

from contextlib import AbstractContextManager

from opentelemetry.trace import Span

from quorumlog.client.tracing.ending import active, ending, fail


class ProcessSpan:
    """See the module."""

    __slots__ = ("_span",)

    def __init__(self, span: Span) -> None:
        self._span = span

    def active(self) -> AbstractContextManager[None]:
        """Return a context manager: what begins in its block belongs to the span."""
        return active(self._span)

    def ending(self) -> AbstractContextManager[None]:
        """Do the same; the span ends with the block."""
        return ending(self._span)

    def fail(self, error: BaseException | None) -> None:
        """Note that the work has failed; None: it has not."""
        if error is not None:
            fail(self._span, error)

    def end(self, error: BaseException | None) -> None:
        """The program has given up."""
        self.fail(error)
        self._span.end()
