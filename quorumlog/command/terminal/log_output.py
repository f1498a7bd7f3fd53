"""The client's log on stderr, for --verbose."""

from __future__ import annotations

import logging
import sys

from quorumlog.command.terminal.control_bytes import visible_text


def log_to_stderr() -> None:
    """Log the client's actions to stderr."""
    handler = logging.StreamHandler()
    handler.setFormatter(logging.Formatter("%(asctime)s %(name)s: %(message)s"))
    handler.addFilter(_made_visible)
    logger = logging.getLogger("quorumlog.client")
    logger.addHandler(handler)
    logger.setLevel(logging.DEBUG)


def _made_visible(record: logging.LogRecord) -> bool:
    """Make control characters visible: log lines contain text from nodes."""
    if sys.stderr.isatty():
        record.msg, record.args = visible_text(record.getMessage()), None
    return True
