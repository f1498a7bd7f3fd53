"""Header: the columns of a CSV file, and the signs that a title was taken for them. No I/O."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from json.encoder import encode_basestring
from typing import Final

from quorumlog.command.produce.key_field import key_field_in

DELIMITERS: Final = ",;\t|"
SKIP_ADVICE: Final = "if there are lines above the header, skip them with --skip-lines N"

_QUOTED: Final = re.compile(rf'(?<![^{DELIMITERS} ])"(?:[^"]++|"")*+"?')
_COMMENT: Final = re.compile(r"(#|//|--)\s|##")  # but `#` and `#id` are usual names of a column
_NUMBER: Final = re.compile(r"-?\d[\d.,]*")
_NO_NUMBER: Final = re.compile(r"[-.? ]*|#?n/?a|nan|null|none|unknown|\\N", re.IGNORECASE)
_TYPED_ROWS: Final = 3  # so many numbers show that a column is numeric


class Header:
    """Converts the fields of a row to a JSON object."""

    def __init__(self, fields: Sequence[str], line: str, delimiter: str, key_field: str | None) -> None:
        """`line` is the text of the header row. Raises ValueError."""
        self.line, self.delimiter = line, delimiter
        self.names = names = [name.strip() for name in fields]
        while names and not names[-1]:
            names.pop()
        if twice := [name for name, count in Counter(filter(None, names)).items() if count > 1]:
            raise ValueError(f"several columns have the name {twice[0][:40]!r}")
        self.key_at = None if key_field is None else names.index(key_field_in(names, key_field))
        self.lowered = {name.lower(): name for name in names}
        self.unnamed = [at for at, name in enumerate(names) if not name]
        self.template = _template(names)
        cells = _QUOTED.sub("_", line).rstrip(f"{delimiter} ").split(delimiter)
        self.is_padded = len(cells) > 1 and all(" " in a[-1:] + b[:1] for a, b in pairwise(cells))

    def fits(self, fields: Sequence[str]) -> bool:
        """Whether a row has a field for each column, and no value beyond them."""
        return len(fields) >= len(self.names) and not any(fields[len(self.names) :])

    def repeated_by(self, fields: Sequence[str]) -> list[str]:
        """If a row has the names of the columns, in any order or case, return them in its order."""
        given = [name.strip() for name in fields[: len(self.names)]]
        if not all(name.lower() in self.lowered for name in given):
            return []
        names = [name if name in self.names else self.lowered[name.lower()] for name in given]
        return names if self.fits(fields) and sorted(names) == sorted(self.names) else []

    def json_of(self, fields: Sequence[str]) -> str:
        """Return a row as JSON, without empty fields of columns that have no name. Raises ValueError."""
        if not self.fits(fields):
            raise ValueError(f"expected {len(self.names)} fields, as in the header row, got {len(fields)}")
        if len(filled := [at + 1 for at in self.unnamed if fields[at]]) > 1:
            raise ValueError(f"columns {filled[0]} and {filled[1]} have values, but no name in the header")
        if not self.unnamed:
            return self.template % tuple(map(encode_basestring, fields[: len(self.names)]))
        kept = {name: field for name, field in zip(self.names, fields, strict=False) if name or field}
        return _template(list(kept)) % tuple(map(encode_basestring, kept.values()))

    def doubt(self, sample: Sequence[tuple[str, Sequence[str]]], *, has_delimiter: bool) -> str | None:
        """Return why this row may be a title, given the text and fields of the first rows below it."""
        if _COMMENT.match(self.line):
            return "it looks like a comment"
        if any(fields[at : at + 1] not in ([], [""]) for _, fields in sample for at in self.unnamed if at):
            return "a column with values has no name"  # except the first: pandas writes its index there
        lines = [line for line, _ in sample]
        if len(self.names) == 1 and not has_delimiter and any(widths(line)[0][1] > 1 for line in lines):
            return "it has only one column, but the rows have delimiters (-D sets the delimiter)"
        misfits = [len(fields) for _, fields in sample if fields and not self.fits(fields)]
        if 2 * len(misfits) > len(sample) and (len(misfits) > 1 or misfits[0] > len(self.names)):
            return f"it has {len(self.names)} columns, but rows below it have {misfits[-1]}"
        if len(sample) > _TYPED_ROWS and not re.search(r"\d", lines[0]):
            for name, *cells in zip(*(fields for _, fields in sample), strict=False):
                if not _NO_NUMBER.fullmatch(name) and all(map(_NUMBER.fullmatch, cells)):
                    return f"the next row, {lines[0][:40]!r}, has names or units above a column of numbers"
        for at, (line, fields) in enumerate(sample[:-1]):
            delimiter, width = shape = widths(line)[0]
            is_other = width > 1 and shape != widths(self.line)[0] and not self.fits(fields)
            starts_table = all((delimiter, width) in widths(each) for each in lines[at + 1 : at + 4])
            if is_other and starts_table and not re.search(r"\d", line):
                return f"another table starts at {line[:40]!r}"
        return None


def _template(names: Sequence[str]) -> str:
    """Return the layout of json.dumps() with %s for each value, which is several times faster to fill."""
    return "{" + ", ".join(encode_basestring(name).replace("%", "%%") + ": %s" for name in names) + "}"


def widths(row: str) -> list[tuple[str, int]]:
    """Return the number of columns for each usual delimiter, the largest first."""
    bare = _QUOTED.sub("_", row).partition("\n")[0]
    return Counter({each: 1 + bare.count(each) for each in DELIMITERS}).most_common()


def delimiter_of(text: str) -> str:
    """Return the delimiter that gives the first row of a text the most columns. Raises ValueError."""
    (best, most), (second, fewer), *_ = widths(text)
    if most == fewer > 1:
        raise ValueError(f"the delimiter may be {best!r} or {second!r}: choose it with -D")
    return best
