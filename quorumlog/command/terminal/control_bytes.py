"""Visible control bytes: a record must not move a terminal's cursor, or send it commands.

Newlines and tabs stay. Output to a pipe or file is never changed.
"""

from __future__ import annotations

_KEPT = "\n\t"
_CONTROLS = [*range(0x20), 0x7F, *range(0x80, 0xA0)]  # C0, DEL, C1
_VISIBLE = {code: f"\\x{code:02x}" for code in _CONTROLS if chr(code) not in _KEPT}
_VISIBLE_JSON = {code: f"\\u{code:04x}" for code in _CONTROLS if chr(code) not in _KEPT}


def visible(data: bytes) -> bytes:
    """Return text that is safe for a terminal: control bytes, and bytes that are not UTF-8, as \\xHH."""
    return visible_text(data.decode("utf-8", "backslashreplace")).encode()


def visible_text(text: str) -> str:
    """Return text with control characters written as \\xHH."""
    return text.translate(_VISIBLE)


def visible_json(text: str) -> str:
    """Return JSON with control characters written as \\u00HH; JSON itself allows some of them."""
    return text.translate(_VISIBLE_JSON)
