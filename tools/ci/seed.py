"""The seed from which the tests draw their random cases and samples, and CI its system suites."""

from __future__ import annotations

import hashlib
import os
import subprocess
from pathlib import Path
from typing import Final

TOP: Final = Path(__file__).resolve().parents[2]
VARIABLE: Final = "QUORUMLOG_TEST_SEED"

_PRODUCT: Final = ("proto", "storage", "raft", "node", "quorumlog")


def current_seed() -> int:
    """Return the seed that the environment names, or else that of the checkout."""
    given = os.environ.get(VARIABLE)
    if not given:
        return seed_of(TOP)
    if not given.isdecimal():
        raise SystemExit(f"{VARIABLE}: expected a whole number, got {given!r}")
    return int(given)


def seed_of(checkout: Path) -> int:
    """Derive a seed from the tree hashes of the product's code at HEAD. It is 0 outside a git repository."""
    command = ["git", "rev-parse", *(f"HEAD:{name}" for name in _PRODUCT)]
    trees = subprocess.run(command, cwd=checkout, capture_output=True, check=False)
    return 0 if trees.returncode else int.from_bytes(hashlib.sha256(trees.stdout).digest()[:4])
