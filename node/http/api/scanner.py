"""Reads JSON piece by piece.

json.loads() would block the event loop, build objects of forty times the text's size, and round numbers.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NoReturn

from quorumlog.node.base.conversion_budget import Permit

DEPTH_MAX: Final = 100  # of a value. Common parsers stop at 128, and a response adds three levels
STEP_US: Final = 4  # for one member or item
_WINDOW: Final = 8192  # characters that the standard parser gets at once
_CHARACTERS_PER_US: Final = 32
_SPACE: Final = frozenset(" \t\r\n")
_NOT_SPACE: Final = re.compile(r"[^ \t\r\n]")
_LITERAL: Final = re.compile(r"true|false|null|-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?")
_SURROGATE: Final = re.compile(r"\\u[dD]")


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(name)


_decode: Final = json.JSONDecoder(parse_int=len, parse_float=len, parse_constant=_refuse_constant).raw_decode


class Scanner:
    """A position in a JSON text. Each method raises ValueError if something else is there."""

    def __init__(self, data: bytes | bytearray, permit: Permit) -> None:
        self._text = data.decode()
        self._at = 0
        self._permit = permit

    def peek(self) -> str:
        """Skip white space, and return the next character; empty at the end."""
        character = self._text[self._at : self._at + 1]
        if character not in _SPACE:
            return character
        found = _NOT_SPACE.search(self._text, self._at)
        if found is None:
            return ""
        self._at = found.start()
        return found[0]

    def end(self) -> None:
        if self.peek():
            raise self._expected("the end")

    def members(self) -> Iterator[str]:
        """Yield the names of an object. The caller reads each value."""
        for _ in self._elements("{", "}", "an object"):
            name = self.string().decode()
            self._take(":", "':'")
            yield name

    def items(self) -> Iterator[None]:
        """Yield before each item of an array. The caller reads it."""
        return self._elements("[", "]", "an array")

    def string(self, expected: str = "a string") -> bytes:
        """Read a string, and return it as UTF-8."""
        if self.peek() != '"':
            raise self._expected(expected)
        text, self._at = _decode(self._text, self._at)
        try:
            return str.encode(text)
        except UnicodeEncodeError:
            raise ValueError("a lone surrogate is not text; send bytes as base64") from None

    def literal(self, expected: str) -> str:
        """Read a number, a boolean or null, and return it as written."""
        self.peek()
        found = _LITERAL.match(self._text, self._at)
        if found is None:
            raise self._expected(expected)
        self._at = found.end()
        return found[0]

    async def value(self) -> bytes:
        """Check any value, and return it as written."""
        is_nested = self.peek() in ("{", "[")
        start = self._at
        if not (is_nested and self._skip_ordinary()):
            await self._skip(DEPTH_MAX)
        await self._permit.spend((self._at - start) // _CHARACTERS_PER_US)
        return self._text[start : self._at].encode()

    def _skip_ordinary(self) -> bool:
        """Skip a small value with the fast standard parser. Return False if `_skip` must decide."""
        window = self._text[self._at : self._at + _WINDOW]
        with suppress(ValueError, RecursionError):
            _, size = _decode(window)
            text = window[:size]
            if text.count("[") + text.count("{") <= DEPTH_MAX and not _SURROGATE.search(text):
                self._at += size
                return True
        return False

    async def _skip(self, levels_left: int) -> None:
        await self._permit.spend(STEP_US)
        first = self.peek()
        if first == '"':
            self.string()
        elif first not in ("{", "["):
            self.literal("a JSON value")
        elif not levels_left:
            raise self._expected(f"at most {DEPTH_MAX} levels of nesting")
        else:
            for _ in self.members() if first == "{" else self.items():
                await self._skip(levels_left - 1)

    def _elements(self, opening: str, closing: str, expected: str) -> Iterator[None]:
        self._take(opening, expected)
        if self.peek() != closing:
            yield
            while self.peek() == ",":
                self._at += 1
                yield
        self._take(closing, f"',' or '{closing}'")

    def _take(self, character: str, expected: str) -> None:
        if self.peek() != character:
            raise self._expected(expected)
        self._at += 1

    def _expected(self, what: str) -> ValueError:
        found = self._text[self._at : self._at + 16]
        return ValueError(f"expected {what}, got {found!r} at character {self._at}")
