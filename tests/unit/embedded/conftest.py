"""An embedded log in both flavours, each behind the awaits of AsyncClient."""

from __future__ import annotations

from tests.support.embedded.logs import open_log, path

__all__ = ["open_log", "path"]
