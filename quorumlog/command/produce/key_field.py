"""Finds the CSV column or JSON field that `--key-field` names. No I/O."""

from __future__ import annotations

from collections.abc import Collection


def key_field_in(names: Collection[str], wanted: str) -> str:
    """Return the exact name, or else the only one that differs just in case. Raises ValueError."""
    if wanted in names:
        return wanted
    matches = [name for name in names if name.casefold() == wanted.casefold()]
    if not matches:
        raise ValueError(f"--key-field: there is no field {wanted!r}, only {str(list(names))[:200]}")
    if len(matches) > 1:
        raise ValueError(
            f"--key-field: {wanted!r} may be {matches[0]!r} or {matches[1]!r}: give the exact name"
        )
    return matches[0]
