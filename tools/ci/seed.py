"""The seed from which the tests draw their random cases."""

from __future__ import annotations

import os
import secrets
from pathlib import Path
from typing import Final

TOP: Final = Path(__file__).resolve().parents[2]
VARIABLE: Final = "QUORUMLOG_TEST_SEED"
GATE_SEED: Final = 1


def current_seed(default: int = GATE_SEED) -> int:
    """Return the seed that the environment names, or else `default`."""
    given = os.environ.get(VARIABLE)
    if not given:
        return default
    if not given.isdecimal():
        raise SystemExit(f"{VARIABLE}: expected a whole number, got {given!r}")
    return int(given)


def fresh_seed() -> int:
    """Return a seed for a search."""
    return secrets.randbits(32)
