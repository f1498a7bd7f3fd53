"""Built-in serializers and deserializers. Any other callable also works, for example with protobuf:

    value_serializer=Order.SerializeToString, value_deserializer=Order.FromString

A serializer takes a value and returns bytes, and a deserializer does the reverse. Neither is called for a
tombstone. For dataclasses, pydantic and msgspec, use ModelSerializer and ModelDeserializer.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any


class JsonSerializer:
    """Encodes a value as compact UTF-8 JSON. `default` has the same meaning as in json.dumps()."""

    def __init__(self, default: Callable[[Any], Any] | None = None) -> None:
        self._default = default  # the application's code: see is_user_code()
        self._encode = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), default=default).encode

    def __call__(self, value: Any) -> bytes:
        """Encode a value as JSON bytes. Raises TypeError or ValueError if it cannot be encoded."""
        return self._encode(value).encode()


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
