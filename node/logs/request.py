"""Adds a request id and a trace id to the log lines that are written while a client's call is handled.

The request id is the caller's `x-request-id`, or a new one, and is sent to the leader with a forwarded call.
The trace id comes from `traceparent` in the metadata, or from the first traced batch of the latest message.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import os
import re
import weakref
from collections.abc import Iterable
from contextvars import ContextVar
from typing import Any, Final

from quorumlog.node.logs.audit import NAME as AUDIT_LOGGER
from quorumlog.proto.protocol import REQUEST_ID

_TRACEPARENT: Final = "traceparent"
# Callers choose these values, so only text that matches these patterns is logged.
_ID: Final = re.compile(r"[A-Za-z0-9._-]{1,64}")
_PARENT: Final = re.compile(r"00-([0-9a-f]{32})-[0-9a-f]{16}-[0-9a-f]{2}")
_TRACES_TAG: Final = b"\x7a"  # field 15, which clients put first in a message
_TRACE_BYTES: Final = 72
_PROCESS: Final = os.urandom(4).hex()

_numbers = itertools.count(1)
_current: ContextVar[Request | None] = ContextVar("request", default=None)


class Request:
    """The request id and trace id of one call, both computed only when needed."""

    __slots__ = ("_head", "_metadata", "_number", "_task")

    def __init__(self, metadata: Iterable[Any]) -> None:
        self._metadata = metadata
        self._number = next(_numbers)
        self._head = b""
        task = asyncio.current_task()
        self._task = weakref.ref(task) if task is not None else None  # its context holds this object

    @property
    def request_id(self) -> str:
        """The client's `x-request-id` if it is well-formed, or else an id that this node generated."""
        given = self._given(REQUEST_ID)
        return given if _ID.fullmatch(given) else f"{_PROCESS}-{self._number}"

    @property
    def parent(self) -> re.Match[str] | None:
        """The regex match of the call's W3C `traceparent`, or None. Group 1 is the trace id."""
        return _PARENT.search(self._head.decode("latin-1")) or _PARENT.fullmatch(self._given(_TRACEPARENT))

    @property
    def is_running(self) -> bool:
        """Whether the current asyncio task is the request's handler, and not a task that it spawned."""
        try:
            task = asyncio.current_task()
        except RuntimeError:  # another thread
            return False
        return task is not None and self._task is not None and self._task() is task

    def received(self, message: bytes) -> None:
        """Remember the trace context in a client's message, so that log lines can show its trace id."""
        self._head = message[:_TRACE_BYTES] if message.startswith(_TRACES_TAG) else b""

    def _given(self, key: str) -> str:
        return next((str(value) for name, value in self._metadata if name == key), "")


def begin_request(metadata: Iterable[Any] | None = None) -> None:
    """Start tracking the current task's request. `metadata` has key-value pairs."""
    _current.set(Request(metadata or ()))


def begin_forwarded_request(request_id: str, traceparent: str) -> None:
    """Start tracking the current task's request, with the ids that another node got from `current_ids`."""
    begin_request(((REQUEST_ID, request_id), (_TRACEPARENT, traceparent)))


def note_message(message: bytes) -> None:
    """Record the trace context of a message that the caller sent in the current task's request."""
    if (request := _current.get()) is not None:
        request.received(message)


def current_ids() -> tuple[str, str]:
    """Return the request id and the traceparent of this task's request. Either may be empty."""
    request = _current.get()
    if request is None:
        return "", ""
    parent = request.parent
    return request.request_id, "" if parent is None else parent[0]


def current_metadata() -> tuple[tuple[str, str], ...]:
    """Return the metadata that gives a forwarded call the ids of this task's request."""
    ids = zip((REQUEST_ID, _TRACEPARENT), current_ids(), strict=True)
    return tuple((key, value) for key, value in ids if value)


def record_with_ids(*arguments: Any, **named: Any) -> logging.LogRecord:
    """Create a log record with the `ids` of the current request. Pass it to logging.setLogRecordFactory."""
    record, request = logging.LogRecord(*arguments, **named), _current.get()
    if request is not None and (record.name == AUDIT_LOGGER or request.is_running):
        ids = {"request_id": request.request_id}
        if (parent := request.parent) is not None:
            ids["trace_id"] = parent[1]
        record.ids = ids
    return record
