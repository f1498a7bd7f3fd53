"""Built-in serializers and deserializers. Any other callable also works, for example with protobuf:

    value_serializer=Order.SerializeToString, value_deserializer=Order.FromString

A serializer takes a value and returns bytes, and a deserializer does the reverse. Neither is called for a
tombstone. For dataclasses, pydantic and msgspec, use ModelSerializer and ModelDeserializer.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Any, Final

_STRING_OR_NAN: Final = r'("(?:[^"\\]++|\\.)*+")|NaN|-?Infinity'


class JsonSerializer:
    """Encodes a value as compact UTF-8 JSON. `default` has the same meaning as in json.dumps().

    JSON has no NaN or infinity, so they are refused. `nan_as_null=True` writes null for them instead.
    """

    def __init__(self, default: Callable[[Any], Any] | None = None, *, nan_as_null: bool = False) -> None:
        self._nan_as_null = nan_as_null
        self._default = default  # the application's code: see is_user_code()
        self._encode = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), default=default).encode

    def __call__(self, value: Any) -> bytes:
        """Encode a value as JSON bytes. Raises TypeError or ValueError if it cannot be encoded."""
        text = self._encode(value)
        # Not allow_nan=False: its error cannot be told from one of `default`, and does not say what to do.
        if ("NaN" in text or "Infinity" in text) and (valid := with_nulls(text)) != text:
            if not self._nan_as_null:
                raise not_finite(type(self).__name__)
            text = valid
        return text.encode()


def not_finite(serializer: str) -> ValueError:
    """Return the error for a value that has NaN or an infinity."""
    return ValueError(
        f"JSON has no NaN or infinity; replace it, or pass nan_as_null=True to {serializer} to write null"
    )


def with_nulls(text: str) -> str:
    """Replace NaN and the infinities in JSON text with null."""
    return re.sub(_STRING_OR_NAN, lambda found: found[1] or "null", text)


class JsonDeserializer:
    """Decodes JSON into dictionaries, lists and scalars."""

    def __call__(self, content: bytes) -> Any:
        """Return the decoded value. Raises ValueError."""
        return json.loads(content)


class StringSerializer:
    """Encodes a str, by default as UTF-8."""

    def __init__(self, encoding: str = "utf-8") -> None:
        self._encoding = encoding

    def __call__(self, value: str) -> bytes:
        """Encode a string as bytes. Raises UnicodeEncodeError."""
        return value.encode(self._encoding)


class StringDeserializer:
    """Decodes bytes into a str, by default as UTF-8."""

    def __init__(self, encoding: str = "utf-8") -> None:
        self._encoding = encoding

    def __call__(self, content: bytes) -> str:
        """Decode bytes as a string. Raises UnicodeDecodeError."""
        return content.decode(self._encoding)
