"""How spans end: well, or with an error."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from opentelemetry.trace import Span, Status, StatusCode, use_span


@contextmanager
def active(span: Span) -> Iterator[None]:
    """Let what begins in the block belong to a span."""
    with use_span(span, record_exception=False, set_status_on_exception=False):
        yield


@contextmanager
def ending(span: Span) -> Iterator[None]:
    """Do the same, and end the span with the block. An error that leaves the block is the span's."""
    try:
        with active(span):
            yield
    except BaseException as error:
        fail(span, error)
        raise
    finally:
        span.end()


def fail(span: Span, error: BaseException) -> None:
    """Note on a span that it ends with an error."""
    span.set_attribute("error.type", type(error).__qualname__)
    span.set_status(Status(StatusCode.ERROR, str(error)))
