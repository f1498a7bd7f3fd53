"""JSON serializers for dataclasses, pydantic models and msgspec structs.

    client.producer(value_serializer=ModelSerializer(Order))            # Producer[bytes, Order]
    client.consumer("orders", value_deserializer=ModelDeserializer(Order))   # Consumer[bytes, Order]

Install pydantic or msgspec yourself; quorumlog does not depend on them. Dataclasses need msgspec.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import is_dataclass
from functools import partial
from math import isfinite
from typing import Any, Final, Generic, NamedTuple, TypeVar

from quorumlog.client.base.arguments import shown
from quorumlog.client.base.errors import MissingExtra, WrongType
from quorumlog.client.serializers import not_finite, with_nulls

_Model = TypeVar("_Model")
_COLLECTIONS: Final = list, tuple, set, frozenset, deque


class ModelSerializer(Generic[_Model]):
    """Encodes instances of a dataclass, a pydantic model or a msgspec struct as JSON.

    JSON has no NaN or infinity, so they are refused. `nan_as_null=True` writes null for them instead.
    """

    def __init__(self, model: type[_Model], *, nan_as_null: bool = False) -> None:
        """Create an encoder for `model`. Raises WrongType, or MissingExtra if a dataclass needs msgspec."""
        self._model = model
        self._nan_as_null = nan_as_null
        self._encode, _, self._fields = _codec(model)

    def __call__(self, value: _Model) -> bytes:
        """Encode a model instance as JSON. Raises ValueError, or WrongType for another class."""
        if not isinstance(value, self._model):
            raise WrongType(f"expected an instance of {self._model.__name__}, got {shown(value)}")
        content = self._encode(value)
        # Both libraries write null without an error, and pydantic can be configured to write NaN.
        if b"NaN" in content or b"Infinity" in content:
            text = content.decode()
            if (valid := with_nulls(text)) != text and not self._nan_as_null:
                raise not_finite(type(self).__name__)
            content = valid.encode()
        if b"null" in content and not self._nan_as_null and not _is_finite(self._fields(value)):
            raise not_finite(type(self).__name__)
        return content


class ModelDeserializer(Generic[_Model]):
    """Decodes JSON into instances of a dataclass, a pydantic model or a msgspec struct."""

    def __init__(self, model: type[_Model]) -> None:
        """Create a decoder for `model`. Raises WrongType, or MissingExtra if a dataclass needs msgspec."""
        self._decode = _codec(model).decode

    def __call__(self, content: bytes) -> _Model:
        """Decode JSON into a model instance. Raises ValueError if the JSON does not fit the model."""
        instance: _Model = self._decode(content)
        return instance


class _Codec(NamedTuple):
    encode: Callable[[Any], bytes]
    decode: Callable[[bytes], Any]
    fields: Callable[[Any], Any]  # returns what `encode` writes, as built-in containers


def _is_finite(value: object) -> bool:
    """Return whether a value has no NaN or infinity at any depth."""
    if isinstance(value, float):
        return isfinite(value)
    if isinstance(value, dict):
        return all(map(_is_finite, value.values()))
    return not isinstance(value, _COLLECTIONS) or all(map(_is_finite, value))


def _codec(model: Any) -> _Codec:
    """Return the functions that encode and decode instances of a class."""
    if isinstance(model, type) and hasattr(model, "model_validate_json"):  # pydantic
        return _Codec(
            lambda value: value.model_dump_json().encode(), model.model_validate_json, _pydantic_fields
        )
    if isinstance(model, type) and (is_dataclass(model) or hasattr(model, "__struct_fields__")):
        return _msgspec_codec(model)
    raise WrongType(f"model: expected a dataclass, a pydantic model or a msgspec struct, got {shown(model)}")


def _pydantic_fields(value: Any) -> Any:
    # A model that writes NaN as a string reads it back.
    return None if value.model_config.get("ser_json_inf_nan") == "strings" else value.model_dump()


def _msgspec_codec(model: type) -> _Codec:
    try:
        import msgspec
    except ImportError as error:
        message = f"{model.__name__}: dataclasses require msgspec (not installed): pip install msgspec"
        raise MissingExtra(message) from error
    try:
        fields = partial(msgspec.to_builtins, builtin_types=(bytes,), enc_hook=lambda _: None)
        return _Codec(msgspec.json.encode, msgspec.json.Decoder(model).decode, fields)
    except TypeError as error:
        raise WrongType(f"{model.__name__} cannot be decoded from JSON: {error}") from error
