"""The node's log on stderr, as text or JSON lines. Repeats of a message are counted, not printed."""

from __future__ import annotations

import contextlib
import json
import logging
import math
import os
import select
import sys
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Literal, TextIO

from quorumlog.node.logs.events import event_name

FOLD_S: Final = 10.0
FOLDED_MAX: Final = 1_000  # the number of distinct messages that are tracked
KEPT_LINES: Final = 1_000  # recent lines kept for `quorumlog debug bundle`
STALL_S: Final = 0.05  # how long a full stream may delay the node before lines are dropped

Format = Literal["text", "json"]

recent: Final[deque[str]] = deque(maxlen=KEPT_LINES)


def write_log(node_id: str, level: int, style: Format, stream: TextIO = sys.stderr) -> None:
    """Write the process's log to a stream from now on."""
    handler = _Dropping(stream)
    handler.setFormatter(_Json(node_id) if style == "json" else _Text(node_id))
    handler.setLevel(level)
    root = logging.getLogger()
    root.setLevel(level)
    root.addHandler(handler)


def try_write(stream: TextIO | None, data: bytes, timeout_s: float = STALL_S) -> int:
    """Write until the stream is closed or stays full; return the number of bytes written.

    A blocking write would stop the event loop, and O_NONBLOCK would affect other processes that share the
    stream. A writable pipe accepts PIPE_BUF bytes without blocking.
    """
    written = 0
    with contextlib.suppress(OSError):
        while stream and written < len(data) and select.select([], [stream], [], timeout_s)[1]:
            written += os.write(stream.fileno(), data[written : written + select.PIPE_BUF])
    return written


def event_time(record: logging.LogRecord) -> str:
    """Return the event's time, in UTC."""
    return f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(record.created))}.{int(record.msecs):03}Z"


@dataclass(slots=True)
class _LoggedMessage:
    since: float
    record: logging.LogRecord
    repeats: int = 0


class _Text(logging.Formatter):
    def __init__(self, node_id: str) -> None:
        super().__init__(f"%(asctime)s %(levelname)s {node_id} %(name)s: %(message)s")

    def formatMessage(self, record: logging.LogRecord) -> str:
        """Format a log line, and append its request id and trace id."""
        ids = "".join(f" {name}={value}" for name, value in getattr(record, "ids", {}).items())
        return super().formatMessage(record) + ids

    def format(self, record: logging.LogRecord) -> str:
        repeats = getattr(record, "repeats", 0)
        return super().format(record) + (
            f" (repeated {'once' if repeats == 1 else f'{repeats} times'})" if repeats else ""
        )


class _Json(logging.Formatter):
    """Formats each record as a JSON line, whose `event` field identifies the kind of message."""

    def __init__(self, node_id: str) -> None:
        super().__init__()
        self._node_id = node_id

    def format(self, record: logging.LogRecord) -> str:
        fields: dict[str, object] = {
            "time": event_time(record),
            "level": record.levelname.lower(),
            "node": self._node_id,
            "logger": record.name,
            "event": event_name(record.name, str(record.msg)),
            "message": record.getMessage(),
            **getattr(record, "ids", {}),
        }
        if repeats := getattr(record, "repeats", 0):
            fields["repeats"] = repeats
        if record.exc_info:
            fields["exception"] = self.formatException(record.exc_info)
        return json.dumps({**fields, **getattr(record, "audit", {})}, default=str)


class _Folding(logging.StreamHandler[TextIO]):
    """A log handler that writes a repeated message once per FOLD_S seconds, followed by a repeat count."""

    def __init__(self, stream: TextIO, clock: Callable[[], float] = time.monotonic) -> None:
        super().__init__(stream)
        self._clock = clock
        self._logged: dict[tuple[str, str], _LoggedMessage] = {}  # by logger and message, the oldest first

    def emit(self, record: logging.LogRecord) -> None:
        """Write a log record, or only count it if the same message was logged within FOLD_S seconds."""
        try:
            now, key = self._clock(), (record.name, record.getMessage())
            self._end_before(now - FOLD_S)
            logged = self._logged.get(key)
            if logged is not None:
                logged.repeats += 1
                return
            if len(self._logged) >= FOLDED_MAX:
                self._end_before(math.inf)
            self._logged[key] = _LoggedMessage(now, record)
            self._write(record)
        except Exception:  # noqa: BLE001 - a mistake in a log call must not reach who made it
            self.handleError(record)

    def _end_before(self, moment: float) -> None:
        while self._logged and (logged := next(iter(self._logged.values()))).since <= moment:
            del self._logged[next(iter(self._logged))]
            if logged.repeats:
                self._write(
                    logging.makeLogRecord({**logged.record.__dict__, "repeats": logged.repeats, "ids": {}})
                )

    def _write(self, record: logging.LogRecord) -> None:
        line = self.format(record)
        recent.append(line)
        self._output(line + "\n")

    def _output(self, line: str) -> None:
        self.stream.write(line)
        self.flush()


class _Dropping(_Folding):
    """A log handler that drops and counts lines, instead of blocking, while its output is full or closed."""

    def __init__(self, stream: TextIO) -> None:
        super().__init__(stream)
        self._dropped = 0
        self._is_mid_line = False

    def _output(self, line: str) -> None:
        if self._dropped:
            message = "dropped %d log lines: stderr was full or closed"
            notice = logging.LogRecord(__name__, logging.WARNING, "", 0, message, (self._dropped,), None)
            if self._send("\n" * self._is_mid_line + self.format(notice) + "\n", 0):
                self._dropped = 0
        if self._dropped or not self._send(line, STALL_S):
            self._dropped += 1

    def _send(self, text: str, timeout_s: float) -> bool:
        data = text.encode(errors="backslashreplace")
        if written := try_write(self.stream, data, timeout_s):
            self._is_mid_line = not data.endswith(b"\n", 0, written)
        return written == len(data)
