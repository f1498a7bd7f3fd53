"""Omissions: what one read of a scan has left out."""

from __future__ import annotations

import logging
from dataclasses import dataclass

log = logging.getLogger("quorumlog.client")


@dataclass(slots=True)
class Omissions:
    """Columns.batch() adds each chunk."""

    bad_rows: int = 0
    empty_fields: list[str] | None = None  # of the schema; None before the first row

    def warn(self, topic: str) -> None:
        """Report the fields that were null in all rows, which usually means a misspelt name."""
        for name in self.empty_fields or ():
            log.warning("no record that was read from %s has a valid value for the field %r", topic, name)
