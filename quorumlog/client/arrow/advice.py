"""Finds the options with which a scan could read a bad value. Each is tried on that value first."""

from __future__ import annotations

from typing import Final

from quorumlog.client.arrow import shapes
from quorumlog.client.arrow.options import ScanOptions

_WORDS: Final = {
    "infer": "infer_rows=None to infer the fields from all records",
    "text": "a schema of the fields that you need, with {field!r}: 'text'",
    "null_field": "on_error='null_field' to keep the row's other fields",
    "null": "on_error='null' to keep the row without its value",
    "bytes": "values='bytes'",
}


def fixes_for(options: ScanOptions, shape: shapes.Fields, value: bytes, cause: ValueError) -> dict[str, str]:
    """Return an error's metadata: the names of its "fixes", and the "field" if only that is bad."""
    is_selection = options.schema is not None
    if not isinstance(cause, shapes.Misfit):
        return {"fixes": "null" if is_selection else "null,bytes"}
    loaded = shapes.load(value)
    field, _ = shapes.blamed(shape, loaded, is_selection=is_selection)
    fixes = []
    is_sampled = not is_selection and options.infer_rows is not None
    if is_sampled and shapes.fits(shapes.widened(shape, loaded, False), loaded, is_selection=False):
        fixes.append("infer")
    if shapes.can_name_a_column(field) and shapes.fits(shapes.TEXT, loaded[field], is_selection=True):
        fixes.append("text")
    return {"fixes": ",".join([*fixes, "null_field"]), "field": field}


def in_words(metadata: dict[str, str]) -> str:
    """Return the advice for a program. The CLI has its own words for the same fixes."""
    return "pass " + ", or ".join(_WORDS[fix].format_map(metadata) for fix in metadata["fixes"].split(","))
