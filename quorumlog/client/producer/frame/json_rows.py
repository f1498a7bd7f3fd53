"""Joins the JSON of a record batch's columns into one object for each row."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import groupby

import pyarrow as pa
import pyarrow.compute as pc

from quorumlog.client.base.errors import InvalidRequest, QuorumlogError, WrongType
from quorumlog.client.column_types.nesting import decoded, fields_of, items_of
from quorumlog.client.column_types.table import family_of, is_binary, scalar_types
from quorumlog.client.column_types.to_json import Pieces, constant


def check_type(field: pa.Field, *, allows_binary: bool) -> None:
    """Raise WrongType unless a column can be written."""
    for name, kind in scalar_types(field.name, field.type):
        problem = f"column {name!r}: JSON has no type for {kind}"
        if family_of(kind) is None:
            raise WrongType(f"{problem}; convert it to text or drop it")
        if is_binary(kind) and not allows_binary:
            raise WrongType(f"{problem}; pass binary='base64', convert it to text or drop it")


def json_rows(rows: pa.RecordBatch) -> pa.Array:
    """Return a JSON object for each row, as bytes. Raises WrongType, InvalidRequest."""
    return _joined(_object("", rows.schema.names, rows.columns), len(rows)).cast(pa.large_binary())


@contextmanager
def naming(name: str) -> Iterator[None]:
    """Report the failure of a conversion as the client's error, with the column's name."""
    try:
        yield
    except QuorumlogError:
        raise
    except NotImplementedError as error:
        raise WrongType(f"column {name!r}: {error}; cast it to a simpler type or drop it") from error
    except (ValueError, OverflowError) as error:
        raise InvalidRequest(f"column {name!r}: {error}") from None


def _value(name: str, column: pa.Array) -> Pieces:
    with naming(name):
        column = decoded(column)
        pieces = _present_value(name, column)
    if column.null_count:
        return [pc.if_else(column.is_valid(), _joined(pieces, len(column)), constant("null"))]
    return pieces


def _present_value(name: str, column: pa.Array) -> Pieces:
    if family := family_of(column.type):
        return family.write(column)
    if pa.types.is_struct(column.type):
        return _object(f"{name}.", column.type.names, fields_of(column))
    offsets, items = items_of(column)
    lists = pa.LargeListArray.from_arrays(offsets, _joined(_value(name, items), len(items)))
    return ["[", pc.binary_join(lists, constant(",")), "]"]


def _object(prefix: str, names: list[str], columns: list[pa.Array]) -> Pieces:
    if repeated := [name for name, count in Counter(names).items() if count > 1]:
        raise InvalidRequest(f"column {prefix + repeated[0]!r}: the name is not unique; rename one")
    pieces: Pieces = []
    for name, column in zip(names, columns, strict=True):
        pieces += [",", json.dumps(name, ensure_ascii=False), ":", *_value(prefix + name, column)]
    return ["{", *pieces[1:], "}"]


def _joined(pieces: Pieces, count: int) -> pa.Array:
    merged = []
    for kind, run in groupby(pieces, type):
        if kind is str:
            merged.append(constant("".join(run)))
        else:
            merged.extend(run)
    text = pc.binary_join_element_wise(*merged, constant(""))
    return pa.repeat(text, count) if isinstance(text, pa.Scalar) else text
