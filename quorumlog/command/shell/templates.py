"""Templates for records: %-letters, escapes and literal text, as in kcat and rpk. No I/O.

%k        a field                   %h{...}   a field with its own template
%d{...}   a time, formatted by strftime
%%        a percent sign            \\n \\r \\t \\0 \\\\ \\} \\xHH   bytes
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TypeAlias

Letters: TypeAlias = Mapping[str, str]  # letter -> its meaning

_ESCAPES = {"n": b"\n", "r": b"\r", "t": b"\t", "0": b"\0", "\\": b"\\", "}": b"}", "{": b"{"}
_HEX = re.compile(r"x([0-9a-fA-F]{2})")
_SPECIAL = re.compile(rb"[^\x20-\x7e]|[\\{}]")


@dataclass(frozen=True, slots=True)
class Field:
    """A placeholder such as %k. `inner` is the template, or strftime pattern, in braces after it."""

    letter: str
    inner: tuple[Part, ...] | None = None


Part: TypeAlias = "bytes | Field"


def parse_template(text: str, letters: Letters, inner_letters: Letters | None = None) -> tuple[Part, ...]:
    """Split a template into literal bytes and %-placeholders. Raises ValueError if it is invalid.

    `inner_letters`: the letters allowed in the braces after %h. With None, braces are not allowed.
    """
    parts, end = _Parser(text, letters, inner_letters).parse(0)
    assert end == len(text)
    return parts


def parse_escapes(text: str) -> bytes:
    """Decode the backslash escapes in a text that has no %-placeholders. Raises ValueError."""
    return b"".join(part for part in parse_template(text.replace("%", "%%"), {}) if isinstance(part, bytes))


def template_text(parts: Sequence[Part]) -> str:
    """Convert parsed literals and placeholders back to a template string."""
    return "".join(_literal_text(part) if isinstance(part, bytes) else _field_text(part) for part in parts)


def describe_letters(letters: Letters) -> str:
    """List the valid %-placeholders and their meanings on one line, for an error message."""
    return ", ".join(f"%{letter} {meaning}" for letter, meaning in letters.items())


@dataclass(frozen=True, slots=True)
class _Parser:
    text: str
    letters: Letters
    inner_letters: Letters | None

    def parse(self, at: int, *, inside: bool = False) -> tuple[tuple[Part, ...], int]:
        """Parse up to the closing brace, or the end of the text; return the parts and that position."""
        parts: list[Part] = []
        literal = b""
        while at < len(self.text):
            character = self.text[at]
            if inside and character == "}":
                break
            if character == "\\":
                escaped, at = self._escape(at + 1)
                literal += escaped
            elif character == "%" and self.text[at + 1 : at + 2] != "%":
                field, at = self._field(at + 1)
                parts += [literal, field] if literal else [field]
                literal = b""
            else:
                literal += os.fsencode(character)
                at += 2 if character == "%" else 1
        if inside and at == len(self.text):
            raise ValueError(f"{self.text!r}: a closing brace is missing")
        return (*parts, literal) if literal else tuple(parts), at

    def _field(self, at: int) -> tuple[Field, int]:
        letter = self.text[at : at + 1]
        if letter not in self.letters:
            what = f"unknown placeholder %{letter}" if letter else "the template ends with a lone %"
            raise ValueError(
                f"{what}; valid placeholders: {describe_letters(self.letters)}; %% is a percent sign"
            )
        at += 1
        if letter not in "hd" or self.inner_letters is None or self.text[at : at + 1] != "{":
            return Field(letter), at
        if letter == "d":
            pattern, brace, _ = self.text[at + 1 :].partition("}")
            if not brace:
                raise ValueError(f"{self.text!r}: a closing brace is missing")
            return Field("d", (os.fsencode(pattern),)), at + len(pattern) + 2
        parts, at = _Parser(self.text, self.inner_letters, None).parse(at + 1, inside=True)
        return Field(letter, parts), at + 1

    def _escape(self, at: int) -> tuple[bytes, int]:
        if (escaped := _ESCAPES.get(self.text[at : at + 1])) is not None:
            return escaped, at + 1
        if match := _HEX.match(self.text, at):
            return bytes.fromhex(match[1]), match.end()
        raise ValueError(
            rf"unknown escape \{self.text[at : at + 1]}; valid escapes: \n \r \t \0 \\ \{{ \}} \xHH"
        )


def _field_text(field: Field) -> str:
    if field.letter == "d" and field.inner is not None:
        return f"%d{{{b''.join(part for part in field.inner if isinstance(part, bytes)).decode()}}}"
    inner = "" if field.inner is None else f"{{{template_text(field.inner)}}}"
    return f"%{field.letter}{inner}"


def _literal_text(literal: bytes) -> str:
    escaped = _SPECIAL.sub(lambda match: rb"\x%02x" % match[0][0], literal.replace(b"%", b"%%"))
    return escaped.decode("ascii")
