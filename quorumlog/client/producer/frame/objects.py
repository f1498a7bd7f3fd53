"""Converts a column of Python objects to an Arrow array of equal values, or refuses it.

pyarrow takes a column's type from its first values, and forces the others into it: a datetime after a date
loses its hours, and True beside a float becomes 1.0. So it only gets values of one kind here.
"""

from __future__ import annotations

import datetime as dt
import sys
from collections.abc import Callable, ValuesView
from decimal import Decimal
from itertools import accumulate, chain
from numbers import Integral
from types import NoneType
from typing import Any, Final
from uuid import UUID

import pyarrow as pa

from quorumlog.client.base.arguments import INT64_MAX

_DEPTH_MAX: Final = 64  # as in Arrow's C interface; it also ends a list that contains itself
_EXACT_MAX: Final = 2**53  # above it, the digits of a float differ from those of the equal integer
_EPOCH: Final = dt.datetime.fromisoformat("1970-01-01")
# A subclass stands before its base.
_KINDS: Final[dict[str, tuple[type, ...]]] = {
    "str": (str, UUID),
    "bytes": (bytes, bytearray, memoryview),
    "bool": (bool,),
    "int": (int,),
    "float": (float,),
    "Decimal": (Decimal,),
    "datetime": (dt.datetime,),
    "date": (dt.date,),
    "time": (dt.time,),
    "timedelta": (dt.timedelta,),
    "dict": (dict,),
    "list": (list, tuple, set, ValuesView),
}
_NUMPY_KINDS: Final = {
    "b": "bool",
    "i": "int",
    "u": "int",
    "f": "float",
    "M": "numpy time",
    "m": "numpy time",
}
_NEVER_MISSING: Final = frozenset((NoneType, str, bytes, bool, int, dict, list, dt.datetime, dt.date))


def object_array(values: list[Any], depth: int = 0) -> pa.Array:
    """Return the values as an array. Raises TypeError, ValueError or ArithmeticError."""
    if depth > _DEPTH_MAX:
        raise ValueError("its values are nested too deeply")
    classes = set(map(type, values))
    if not classes <= _NEVER_MISSING:
        values = [value if type(value) in _NEVER_MISSING else _present(value) for value in values]
        classes = set(map(type, values))
    kinds = {_kind_of(each) for each in classes - {NoneType}}
    if kinds in ({"int", "float"}, {"int", "Decimal"}):
        kinds.remove("int")
    if len(kinds) > 1:
        raise TypeError(f"it mixes {' and '.join(sorted(kinds))}")
    if not kinds:
        return pa.nulls(len(values))
    if kinds == {"dict"}:
        return _structs(values, depth)
    if kinds == {"list"}:
        return _lists(values, depth)
    return _SCALARS[kinds.pop()](values)


def _present(value: Any) -> Any:
    """Return None for each way in which pandas marks a missing value."""
    if isinstance(value, pa.Scalar):
        value = value.as_py()
    if isinstance(value, Decimal):
        return None if value.is_nan() else value
    if isinstance(value, float):
        return None if value != value else value
    pandas = sys.modules.get("pandas")
    return None if pandas and pandas.api.types.is_scalar(value) and pandas.isna(value) else value


def _kind_of(class_: type) -> str:
    for kind, classes in _KINDS.items():
        if issubclass(class_, classes):
            return kind
    if numpy := sys.modules.get("numpy"):
        if issubclass(class_, numpy.ndarray):
            return "list"
        if issubclass(class_, numpy.generic) and numpy.dtype(class_).kind in _NUMPY_KINDS:
            return _NUMPY_KINDS[numpy.dtype(class_).kind]
    raise TypeError(f"JSON has no type for {class_.__name__} objects")


def _structs(values: list[Any], depth: int) -> pa.Array:
    names = list(dict.fromkeys(chain.from_iterable(filter(None, values))))
    if not all(isinstance(name, str) for name in names):
        raise TypeError("a dict has a key that is not a str")
    if not names:
        return pa.array(values, pa.struct([]))
    fields = [
        object_array([each.get(name) if each else None for each in values], depth + 1) for name in names
    ]
    return pa.StructArray.from_arrays(fields, names, mask=_nulls(values))


def _lists(values: list[Any], depth: int) -> pa.Array:
    lists = [each for each in values if each is not None]
    offsets = accumulate((0 if each is None else len(each) for each in values), initial=0)
    if _are_vectors(lists):  # such as embeddings, whose numbers need not become objects
        items = pa.array(sys.modules["numpy"].concatenate(lists))
    else:
        items = object_array(list(chain.from_iterable(lists)), depth + 1)
    return pa.LargeListArray.from_arrays(pa.array(offsets, pa.int64()), items, mask=_nulls(values))


def _are_vectors(lists: list[Any]) -> bool:
    numpy = sys.modules.get("numpy")
    if numpy is None or not all(type(each) is numpy.ndarray and each.ndim == 1 for each in lists):
        return False
    return len({each.dtype for each in lists}) == 1 and lists[0].dtype.kind in "biuf"


def _nulls(values: list[Any]) -> pa.Array:
    return pa.array([each is None for each in values], pa.bool_())


def _mapped(convert: Callable[[Any], object], values: list[Any]) -> list[Any]:
    return [None if each is None else convert(each) for each in values]


def _strings(values: list[Any]) -> pa.Array:
    return pa.array([str(each) if isinstance(each, UUID) else each for each in values], pa.large_string())


def _integers(values: list[Any]) -> pa.Array:
    numbers = _mapped(int, values)
    is_unsigned = max(filter(None, numbers), default=0) > INT64_MAX
    try:
        return pa.array(numbers, pa.uint64() if is_unsigned else pa.int64())
    except OverflowError:
        raise ValueError("its integers need more than 64 bits") from None


def _exact_float(value: Any) -> float:
    is_long_integer = isinstance(value, Integral) and abs(int(value)) > _EXACT_MAX
    if is_long_integer or float(value) != value:
        raise ValueError(f"{value} would be rounded to a float")
    return float(value)


def _decimals(values: list[Any]) -> pa.Array:
    numbers = _mapped(lambda each: each if isinstance(each, Decimal) else Decimal(int(each)), values)
    if not all(each.is_finite() for each in filter(None, numbers)):
        raise ValueError("JSON has no infinity")
    array = pa.array(numbers)
    if array.to_pylist() != numbers:
        raise ValueError("its decimals need too many digits")
    return array


def _datetimes(values: list[Any]) -> pa.Array:
    naive = {each.utcoffset() is None for each in values if each is not None}
    if len(naive) > 1:
        raise TypeError("it mixes datetimes with and without a time zone")
    ticks, unit = _ticks(_mapped(_epoch_ns, values))
    return ticks.view(pa.timestamp(unit, None if naive.pop() else "UTC"))


def _epoch_ns(value: dt.datetime) -> int:
    local = dt.datetime.combine(dt.date(value.year, value.month, value.day), value.time())
    elapsed = local - _EPOCH - (value.utcoffset() or dt.timedelta())
    return _duration_ns(elapsed) + getattr(value, "nanosecond", 0)  # a Timestamp of pandas has them


def _timedeltas(values: list[Any]) -> pa.Array:
    ticks, unit = _ticks(_mapped(_duration_ns, values))
    return ticks.view(pa.duration(unit))


def _duration_ns(value: dt.timedelta) -> int:
    seconds = value.days * 86_400 + value.seconds
    return seconds * 10**9 + value.microseconds * 1000 + getattr(value, "nanoseconds", 0)


def _ticks(counts_ns: list[Any]) -> tuple[pa.Array, str]:
    unit, tick_ns = ("ns", 1) if any(each % 1000 for each in filter(None, counts_ns)) else ("us", 1000)
    try:
        return pa.array(_mapped(lambda each: each // tick_ns, counts_ns), pa.int64()), unit
    except OverflowError:
        raise ValueError(f"its times need more than 64 bits in the unit {unit}") from None


def _times(values: list[Any]) -> pa.Array:
    if any(each.tzinfo is not None for each in values if each is not None):
        raise TypeError("a time of day would lose its time zone")
    return pa.array(values, pa.time64("us"))


def _numpy_times(values: list[Any]) -> pa.Array:
    dtype, *others = {each.dtype for each in values if each is not None}
    if others:
        raise TypeError(f"it mixes {dtype} and {others[0]}")
    numpy = sys.modules["numpy"]
    unit, step = numpy.datetime_data(dtype)
    ticks = pa.array(_mapped(lambda each: int(each.view("int64")) * step, values), pa.int64())
    if (dtype.kind, unit) == ("M", "D"):
        return ticks.cast(pa.int32()).view(pa.date32())
    return ticks.view(pa.timestamp(unit) if dtype.kind == "M" else pa.duration(unit))


_SCALARS: Final[dict[str, Callable[[list[Any]], pa.Array]]] = {
    "str": _strings,
    "bytes": lambda values: pa.array(_mapped(bytes, values), pa.large_binary()),
    "bool": lambda values: pa.array(values, pa.bool_()),
    "int": _integers,
    "float": lambda values: pa.array(_mapped(_exact_float, values), pa.float64()),
    "Decimal": _decimals,
    "datetime": _datetimes,
    "date": lambda values: pa.array(values, pa.date32()),
    "time": _times,
    "timedelta": _timedeltas,
    "numpy time": _numpy_times,
}
