"""The shapes of JSON values: how they are inferred or given, and which values fit them.

pyarrow's own inference is not used: it turns large integers into floats, and some strings into timestamps.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final, TypeAlias

import pyarrow as pa

from quorumlog.client.base.arguments import INT64_MAX, shown
from quorumlog.client.base.errors import UnknownOption, WrongType
from quorumlog.client.column_types import table
from quorumlog.client.column_types.from_json import Fractional
from quorumlog.client.column_types.names import type_named

Shape: TypeAlias = "Scalar | Items | Fields"
Fields: TypeAlias = "dict[str, Shape]"


@dataclass(frozen=True, slots=True)
class Scalar:
    """A type from the table of supported types."""

    kind: pa.DataType
    read: Callable[[pa.DataType, Any], object]
    indices: pa.DataType | None = None  # if its column is a dictionary

    def converted(self, value: Any) -> object:
        """Return what the type stores for a value, or None if it has no equal."""
        try:
            return self.read(self.kind, value)
        except (ValueError, ArithmeticError):
            return None


@dataclass(frozen=True, slots=True)
class Items:
    """A JSON array."""

    item: Shape
    kind: pa.DataType | None = None  # the list or map that the schema has asked for


class Misfit(ValueError):
    """A field does not fit its shape. Any other ValueError means that the whole value is malformed."""


def shape_of(kind: pa.DataType, path: str = "schema") -> Any:
    """Return the shape of a type. Raises UnknownOption."""
    if pa.types.is_struct(kind):
        fields = {field.name: shape_of(field.type, f"{path}.{field.name}") for field in kind}
        if len(fields) < kind.num_fields:
            raise UnknownOption(f"{path}: expected each field name once")
        return fields
    if (item := table.item_type(kind)) is not None:
        return Items(shape_of(item, f"{path}[]"), kind)
    if table.is_encoded(kind):
        values = shape_of(kind.value_type, path)
        is_category = pa.types.is_dictionary(kind) and table.is_string(kind.value_type)
        return Scalar(values.kind, values.read, kind.index_type) if is_category else values
    if (family := table.family_of(kind)) is None:
        raise UnknownOption(
            f"{path}: expected {table.SUPPORTED}; got {kind}; read it as text, and convert that"
        )
    return Scalar(kind, family.read)


NULL: Final[Scalar] = shape_of(pa.null())
_INT: Final = shape_of(pa.int64())
TEXT: Final[Scalar] = shape_of(table.TEXT)
_UINT: Final = shape_of(pa.uint64())
_FLOAT: Final = shape_of(pa.float64())
_INFERRED: Final[dict[type, Scalar]] = {
    bool: shape_of(pa.bool_()),
    int: _INT,
    float: _FLOAT,
    Fractional: _FLOAT,
    str: shape_of(pa.string()),
}
_DEPTH_MAX: Final = 30  # Arrow's C interface and Parquet's readers refuse much deeper types
_DECODER: Final = json.JSONDecoder(parse_float=Fractional)


def given_fields(schema: Any) -> Fields:
    """Return the shape of a scan's `schema`. Raises WrongType, UnknownOption."""
    try:
        if not hasattr(schema, "__arrow_c_schema__"):
            schema = list(map(_with_type, schema.items() if isinstance(schema, Mapping) else schema))
        kind = pa.struct(list(pa.schema(schema)))
    except (TypeError, ValueError) as error:
        expected = "a pyarrow schema, or a mapping such as {'price': 'float64'}"
        raise WrongType(f"schema: expected {expected}, got {shown(schema)}: {error}") from None
    return dict(shape_of(kind))


def _with_type(field: Any) -> Any:
    match field:
        case (name, str(kind), *rest):
            try:
                return (name, type_named(kind), *rest)
            except ValueError as error:
                raise ValueError(f"{name}: {error}; use {table.SUPPORTED}") from None
    return field


def load(value: bytes) -> dict[str, Any]:
    """Parse one JSON object. Raises ValueError."""
    try:
        loaded = _DECODER.decode(value.decode().removeprefix("\ufeff"))
    except RecursionError:
        raise ValueError("the JSON is nested too deeply") from None
    if not isinstance(loaded, dict):
        raise ValueError(f"expected a JSON object, got {shown(value)}")
    return loaded


def widened(shape: Shape, value: Any, mixes_to_text: bool, depth: int = 0) -> Any:
    """Return a shape with the value's new fields and wider numbers.

    In a conflict, the old type stays, unless `mixes_to_text` makes it text.
    """
    if value is None:
        return shape
    if depth > _DEPTH_MAX:
        return TEXT if mixes_to_text else shape
    if isinstance(value, dict) and (isinstance(shape, dict) or shape == NULL):
        fields = dict(shape) if isinstance(shape, dict) else {}
        for name in filter(can_name_a_column, value):
            fields[name] = widened(fields.get(name, NULL), value[name], mixes_to_text, depth + 1)
        return fields
    if isinstance(value, list) and (isinstance(shape, Items) or shape == NULL):
        item = shape.item if isinstance(shape, Items) else NULL
        for each in value:
            item = widened(item, each, mixes_to_text, depth + 1)
        return Items(item)
    own = _UINT if type(value) is int and value > INT64_MAX else _INFERRED.get(type(value), NULL)
    if shape == NULL or (own is _UINT and shape == _INT) or (own is _FLOAT and shape in (_INT, _UINT)):
        shape = own
    if mixes_to_text and not (isinstance(shape, Scalar) and shape.converted(value) is not None):
        return TEXT
    return shape


def can_name_a_column(name: str) -> bool:
    try:
        return b"\0" not in name.encode()  # Arrow's C interface would cut the name there
    except UnicodeError:
        return False


@dataclass(frozen=True, slots=True)
class Fitter:
    """Converts values to what arrays.built() takes for their shape."""

    is_selection: bool  # fields that the shape lacks are left out; otherwise they do not fit
    misfits: list[Misfit] | None = None  # if given, what does not fit is added here, and becomes null

    def fitted(self, shape: Shape, value: Any, path: str = "value") -> Any:
        """Raises Misfit if the value would lose anything."""
        if value is None:
            return None
        result: object = None
        if isinstance(shape, Scalar):
            result = shape.converted(value)
        elif isinstance(shape, Items):
            if isinstance(value, list):
                result = self._items(shape, value, path)
        elif isinstance(value, dict):
            result = self._fields(shape, value, path)
        if result is None:
            self._refuse(f"{path}: expected {_described(shape)}, got {shown(value)}")
        return result

    def _fields(self, shape: Fields, value: dict[str, Any], path: str) -> dict[str, Any]:
        fields = {}
        for name, item in value.items():
            if name in shape:
                fields[name] = self.fitted(shape[name], item, f"{path}.{name}")
            elif not self.is_selection:
                self._refuse(f"{path} has the field {shown(name)}, which the inferred schema lacks")
        return fields

    def _items(self, shape: Items, value: list[Any], path: str) -> list[Any] | None:
        if isinstance(shape.kind, pa.FixedSizeListType) and len(value) != shape.kind.list_size:
            return None
        items = [self.fitted(shape.item, each, f"{path}[]") for each in value]
        if isinstance(shape.kind, pa.MapType) and any((each or {}).get("key") is None for each in items):
            return None
        return items

    def _refuse(self, problem: str) -> None:
        if self.misfits is None:
            raise Misfit(problem)
        self.misfits.append(Misfit(problem))


def fits(shape: Shape, value: Any, *, is_selection: bool) -> bool:
    try:
        Fitter(is_selection).fitted(shape, value)
    except Misfit:
        return False
    return True


def blamed(shape: Fields, value: dict[str, Any], *, is_selection: bool) -> tuple[str, Misfit]:
    """Return the field that is at fault in a value that does not fit, and why.

    Inference skips a value with a conflict, so its good fields may be unknown. The conflict comes first.
    """
    for each in (shape,) if is_selection else (widened(shape, value, False), shape):
        for name, item in value.items():
            try:
                Fitter(is_selection).fitted(each, {name: item})
            except Misfit as misfit:
                return name, misfit
    raise AssertionError("a value that does not fit must have a field that does not")


def _described(shape: Shape) -> str:
    if isinstance(shape, dict):
        return "an object"
    if isinstance(shape, Items):
        if isinstance(shape.kind, pa.MapType):
            return 'a list of objects with "key" and "value"'
        return "a list" if shape.kind is None else str(shape.kind)
    if table.is_binary(shape.kind):
        return f"{shape.kind} in base64"
    return "text" if shape == TEXT else str(shape.kind)


def scalars(shape: Shape, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Scalar]]:
    """Yield the scalars in a shape, each with the names of the fields that lead to it."""
    if isinstance(shape, dict):
        for name, each in shape.items():
            yield from scalars(each, (*path, name))
    elif isinstance(shape, Items):
        yield from scalars(shape.item, path)
    else:
        yield path, shape


def width(shape: Shape) -> int:
    """Return the number of cells that a row has even if it is null: mostly its fields, at all levels."""
    if isinstance(shape, dict):
        return len(shape) + sum(map(width, shape.values()))
    if isinstance(shape, Scalar):
        return 0
    size: int = getattr(shape.kind, "list_size", 0)
    return size + max(size, 1) * width(shape.item)
