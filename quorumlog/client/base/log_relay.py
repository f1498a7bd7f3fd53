"""Passes log records from the shared event loop to a thread that runs the application's handlers.

A logging handler may block, or call a client while holding a logging lock. Running handlers or taking such
locks on the loop could therefore deadlock. Records from other threads are handled as usual.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextvars import ContextVar, copy_context
from functools import partial
from typing import Final

from quorumlog.client.base.callback_thread import CallbackThread, this_thread

BACKLOG_MAX: Final = 10_000  # records, about 10 MB
_FLUSH_S: Final = 1.0  # the longest that a slow handler delays close()
_PACKAGES: Final = ("quorumlog", "asyncio", "grpc", "pysyncobj", "opentelemetry")  # that log on the loop

# The relayed record whose handler made the current call. Tasks inherit it from the calling thread.
_cause: ContextVar[logging.LogRecord | None] = ContextVar("quorumlog_log_cause", default=None)


class LogRelay:
    """A logging filter that diverts records logged on the shared event loop to a background thread."""

    def __init__(self) -> None:
        self._thread = CallbackThread("quorumlog-logging")
        self._handling: logging.LogRecord | None = None
        self._dropped = 0  # only the event loop changes it
        self._reported = 0  # of the dropped records; only the handlers' thread changes it

    def install(self) -> None:
        """Add this filter to the loggers used on the event loop. Repeat after imports that add loggers."""
        for name, logger in logging.root.manager.loggerDict.copy().items():
            is_used = name.partition(".")[0] in _PACKAGES
            if is_used and isinstance(logger, logging.Logger) and self not in logger.filters:
                logger.filters.insert(0, self)  # before the application's filters, which may block too
                vars(logger)["isEnabledFor"] = partial(_is_enabled, logger, logger.isEnabledFor)

    def flush(self) -> None:
        """Wait a bounded time for the queued records to be handled."""
        self._thread.wait(_FLUSH_S)

    def filter(self, record: logging.LogRecord) -> bool:
        """Queue a record logged on the shared event loop and return False; let other records pass."""
        if not this_thread.is_shared_loop:
            return True
        if (cause := _cause.get()) is not None and cause is self._handling:
            return False  # a handler that uses a client would feed itself indefinitely
        if len(self._thread.backlog) < BACKLOG_MAX:
            self._thread.submit(partial(copy_context().run, self._handle, record))
        else:
            self._dropped += 1
        return False

    def _handle(self, record: logging.LogRecord) -> None:
        _cause.set(record)
        self._handling = record
        try:
            logging.getLogger(record.name).handle(record)
            dropped = self._dropped - self._reported
            if dropped and len(self._thread.backlog) <= BACKLOG_MAX // 2:
                self._reported += dropped
                log = logging.getLogger("quorumlog.client")
                log.warning("dropped %d log records because a logging handler is too slow", dropped)
        finally:
            self._handling = None


def _is_enabled(logger: logging.Logger, original: Callable[[int], bool], level: int) -> bool:
    """Replace Logger.isEnabledFor(), so that the shared event loop never waits for the logging lock."""
    if not this_thread.is_shared_loop:
        return original(level)
    return level >= logger.getEffectiveLevel() and level > logger.manager.disable and not logger.disabled


log_relay: Final = LogRelay()
