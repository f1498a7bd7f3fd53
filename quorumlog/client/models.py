"""JSON serializers for dataclasses, pydantic models and msgspec structs.

    client.producer(value_serializer=ModelSerializer(Order))            # Producer[bytes, Order]
    client.consumer("orders", value_deserializer=ModelDeserializer(Order))   # Consumer[bytes, Order]

Install pydantic or msgspec yourself; quorumlog does not depend on them. Dataclasses need msgspec.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import is_dataclass
from typing import Any, Generic, TypeVar

from quorumlog.client.base.arguments import shown
from quorumlog.client.base.errors import MissingExtra, WrongType

_Model = TypeVar("_Model")


class ModelSerializer(Generic[_Model]):
    """Encodes instances of a dataclass, a pydantic model or a msgspec struct as JSON."""

    def __init__(self, model: type[_Model]) -> None:
        """Create an encoder for `model`. Raises WrongType, or MissingExtra if a dataclass needs msgspec."""
        self._model = model
        self._encode, _ = _codec(model)

    def __call__(self, value: _Model) -> bytes:
        """Encode a model instance as JSON. Raises WrongType for an instance of another class."""
        if not isinstance(value, self._model):
            raise WrongType(f"expected an instance of {self._model.__name__}, got {shown(value)}")
        return self._encode(value)


class ModelDeserializer(Generic[_Model]):
    """Decodes JSON into instances of a dataclass, a pydantic model or a msgspec struct."""

    def __init__(self, model: type[_Model]) -> None:
        """Create a decoder for `model`. Raises WrongType, or MissingExtra if a dataclass needs msgspec."""
        _, self._decode = _codec(model)

    def __call__(self, content: bytes) -> _Model:
        """Decode JSON into a model instance. Raises ValueError if the JSON does not fit the model."""
        instance: _Model = self._decode(content)
        return instance


def _codec(model: Any) -> tuple[Callable[[Any], bytes], Callable[[bytes], Any]]:
    """Return the functions that encode and decode instances of a class."""
    if isinstance(model, type) and hasattr(model, "model_validate_json"):  # pydantic
        return lambda value: value.model_dump_json().encode(), model.model_validate_json
    if isinstance(model, type) and (is_dataclass(model) or hasattr(model, "__struct_fields__")):
        return _msgspec_codec(model)
    raise WrongType(f"model: expected a dataclass, a pydantic model or a msgspec struct, got {shown(model)}")


def _msgspec_codec(model: type) -> tuple[Callable[[Any], bytes], Callable[[bytes], Any]]:
    try:
        import msgspec
    except ImportError as error:
        message = f"{model.__name__}: dataclasses require msgspec (not installed): pip install msgspec"
        raise MissingExtra(message) from error
    try:
        return msgspec.json.encode, msgspec.json.Decoder(model).decode
    except TypeError as error:
        raise WrongType(f"{model.__name__} cannot be decoded from JSON: {error}") from error
