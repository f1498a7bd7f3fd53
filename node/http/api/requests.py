"""Parses query strings and JSON bodies by the tables of fields.py. Raises Refusal (BAD_REQUEST)."""

from __future__ import annotations

import binascii
import re
from base64 import urlsafe_b64decode
from collections.abc import Collection
from typing import Any, Final
from urllib.parse import parse_qsl

from google.protobuf.message import Message

from quorumlog.node.base.conversion_budget import Permit
from quorumlog.node.http.api.errors import invalid
from quorumlog.node.http.api.fields import (
    BASE64_SUFFIX,
    POSITION,
    PRODUCE_BODY,
    READ_RECORD,
    RECORD,
    STARTS,
    Encoding,
    Field,
    Fields,
    Kind,
    Object,
    required_in,
)
from quorumlog.node.http.api.scanner import STEP_US, Scanner
from quorumlog.proto.request_limits import FIELD_ELEMENTS_MAX

OPAQUE: Final = re.compile(r"[A-Za-z0-9_-]*")
_INTEGER: Final = re.compile(r"-?[0-9]{1,20}")
_SHOWN: Final = 64  # characters of a wrong name or value


def parse_query(query: bytes, fields: Fields) -> dict[str, Any]:
    """Return the values of the given parameters. A switch that is false is left out."""
    found: dict[str, Any] = {}
    if not query:
        return found
    # Latin-1 keeps each byte, whereas UTF-8 would replace those of a binary key.
    for name, text in parse_qsl(query.decode("latin-1"), keep_blank_values=True, encoding="latin-1"):
        try:
            kind = _kind_of(name, fields, "parameter")
            if kind is Kind.TOKENS:
                found.setdefault(name, []).append(_opaque(text))
            else:
                _check_new(name, found)
                found[name] = _parameter(text, kind)
        except ValueError as error:
            raise invalid(name[:_SHOWN], error) from None
    found = {name: value for name, value in found.items() if value is not False}
    if len(starts := [name for name in STARTS if name in found]) > 1:
        raise invalid(", ".join(starts), "expected only one of these")
    if "key" in found and found.get("encoding") is Encoding.BASE64:
        try:
            found["key"] = _base64(found["key"])
        except ValueError as error:
            raise invalid("key", f"{error}; in a URL, write + as %2B") from None
    return found


async def parse_body(
    body: bytearray, fields: Fields, encoding: Encoding, into: Message, permit: Permit
) -> None:
    """Set the fields of a message from a JSON object."""
    try:
        scanner = Scanner(body or b"{}", permit)
        await _Body(scanner, encoding, permit).fill(into, fields, "")
        scanner.end()
    except ValueError as error:
        raise invalid("body", error) from None


class _Body:
    def __init__(self, scanner: Scanner, encoding: Encoding, permit: Permit) -> None:
        self._scanner = scanner
        self._encoding = encoding
        self._permit = permit

    async def fill(self, message: Message, fields: Fields, path: str) -> None:
        written: set[str] = set()  # with their suffixes, and even if they are null
        seen: set[str] = set()
        for given in self._scanner.members():
            name = given.removesuffix(BASE64_SUFFIX)
            try:
                kind = _kind_of(given, fields, "field")
                _check_new(given, written)
                written.add(given)
                if self._skip_null(kind):
                    continue
                _check_new(name, seen)
                seen.add(name)
                await self._set(message, name, kind, path)
            except ValueError as error:
                raise invalid(path + given[:_SHOWN], error) from None
        for name in required_in(fields):
            if name not in seen:
                raise invalid(path + name, "this field is required")
        if fields is PRODUCE_BODY and seen.isdisjoint(("records", "conditional")):
            raise invalid("records", "this field is required")
        if fields is READ_RECORD:
            for name in seen.difference(POSITION, ["key"]):  # they would count towards the request's size
                message.ClearField(name)
        if fields is RECORD and not seen.isdisjoint(POSITION):
            _drop_position(message, seen, path)
        await self._permit.spend(STEP_US * (1 + len(written)))

    def _skip_null(self, kind: Field) -> bool:
        """Skip a null that stands for an absent field, and return whether there was one."""
        if self._scanner.peek() != "n" or (kind is Kind.VALUE and self._encoding is Encoding.JSON):
            return False
        self._scanner.literal("null")
        return True

    async def _set(self, message: Message, name: str, kind: Field, path: str) -> None:
        scanner = self._scanner
        if isinstance(kind, range):
            setattr(message, name, _integer(scanner.literal("an integer"), kind))
        elif isinstance(kind, Object):
            getattr(message, name).SetInParent()
            await self.fill(getattr(message, name), kind.fields, f"{path}{name}.")
        elif not isinstance(kind, Kind):
            for number, _ in enumerate(scanner.items()):
                if number == FIELD_ELEMENTS_MAX:
                    raise ValueError(f"expected at most {FIELD_ELEMENTS_MAX} items")
                await self.fill(getattr(message, name).add(), kind, f"{path}{name}[{number}].")
        elif kind is Kind.VALUE and self._encoding is Encoding.JSON:
            setattr(message, name, await scanner.value())
        else:
            setattr(message, name, self._bytes(kind))

    def _bytes(self, kind: Kind) -> bytes:
        data = self._scanner.string("a string (or ?encoding=json)" if kind is Kind.VALUE else "a string")
        if kind is Kind.OPAQUE:
            return _opaque(data.decode())
        if kind is Kind.BASE64 or (self._encoding is Encoding.BASE64 and kind is not Kind.NAME):
            return _base64(data)
        return data


def _drop_position(record: Message, seen: set[str], path: str) -> None:
    """Forget where a record was read. No read returns half a position, so that is meant as a destination."""
    for name in POSITION:
        if name in seen and not seen.issuperset(POSITION):
            fix = "to choose where records go, set the request's partition or expected_end_offset"
            raise invalid(path + name, f"only reads set this; {fix}")
        record.ClearField(name)


def _kind_of(name: str, fields: Fields, noun: str) -> Field:
    if name not in fields:
        raise ValueError(f"unknown {noun}; expected {', '.join(fields) or 'none'}")
    return fields[name]


def _check_new(name: str, seen: Collection[str]) -> None:
    if name in seen:
        raise ValueError(f"{name} is given twice")


def _parameter(text: str, kind: Field) -> object:
    if isinstance(kind, range):
        return _integer(text, kind)
    if kind is Kind.CURSOR:
        return text
    if kind is Kind.BYTES:
        return text.encode("latin-1")
    choices: dict[str, object] = {"true": True, "false": False}
    if kind is Kind.ENCODING:
        choices = {each.value: each for each in Encoding}
    if text not in choices:
        raise ValueError(f"expected {' or '.join(choices)}, got {text[:_SHOWN]!r}")
    return choices[text]


def _integer(text: str, allowed: range) -> int:
    if not _INTEGER.fullmatch(text) or int(text) not in allowed:
        raise ValueError(f"expected an integer from {allowed[0]} to {allowed[-1]}, got {text[:_SHOWN]!r}")
    return int(text)


def _opaque(text: str) -> bytes:
    if not OPAQUE.fullmatch(text) or len(text) % 4 == 1:
        raise ValueError(f"expected the text from an earlier response, got {text[:_SHOWN]!r}")
    return urlsafe_b64decode(text + "==")


def _base64(data: bytes) -> bytes:
    try:
        return binascii.a2b_base64(data, strict_mode=True)
    except binascii.Error as error:
        raise ValueError(f"expected standard base64 with padding ({error})") from None
