"""The audit log: one line for each denial and for each change to the cluster."""

from __future__ import annotations

import json
import logging
import os
from io import TextIOWrapper
from logging.handlers import RotatingFileHandler
from pathlib import Path
from typing import Final

from quorumlog.node.logs.output import event_time

NAME: Final = "quorumlog.audit"
FILE_BYTES: Final = 64 << 20
FILES: Final = 8  # older ones are deleted

_logger = logging.getLogger(NAME)


def audit(event: str, *, is_denied: bool = False, **fields: object) -> None:
    """Write an audit event, at warning level if it is a denial. Fields without a value are left out."""
    said = {name: value for name, value in fields.items() if value not in ("", None)}
    text = " ".join(f"{name}={value!r}" for name, value in said.items())
    level = logging.WARNING if is_denied else logging.INFO
    _logger.log(level, "%s: %s", event, text, extra={"audit": {"event": event, **said}})


def write_audit_to(path: Path | None) -> None:
    """Write events to a file, too, as JSON lines. Raises OSError."""
    if path is not None:
        handler = _PrivateFiles(path, maxBytes=FILE_BYTES, backupCount=FILES, encoding="utf-8")
        handler.setFormatter(_JsonLines())
        add_handler(handler)


def add_handler(handler: logging.Handler) -> None:
    """Send all events to a handler, regardless of the node's log level."""
    _logger.addHandler(handler)
    _logger.setLevel(logging.INFO)


def fields_of(record: logging.LogRecord) -> dict[str, object]:
    """Return an audit event's fields, as they are written to the audit file and the audit topic."""
    fields = getattr(record, "audit", {"event": record.getMessage()})
    return {"time": event_time(record), **fields, **getattr(record, "ids", {})}


class _PrivateFiles(RotatingFileHandler):
    """Makes each file readable only by the node's user and group. A log shipper can join the group."""

    def _open(self) -> TextIOWrapper:
        descriptor = os.open(self.baseFilename, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o640)
        return open(descriptor, "a", encoding=self.encoding)


class _JsonLines(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        return json.dumps(fields_of(record), default=str)
