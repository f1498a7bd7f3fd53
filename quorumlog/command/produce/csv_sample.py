"""Chooses how to read a table, from a sample of its first lines. No I/O.

If the readings that make the sample a table of several columns all give the same rows, they are taken. A
sample without a delimiter is one column. Anything else is refused: no reading is likelier than another.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from itertools import zip_longest
from typing import Final

from quorumlog.command.produce.csv_table import DELIMITERS, QUOTED_FIELD, Row, Stated, Table, option
from quorumlog.command.produce.key_field import key_field_in
from quorumlog.proto.text import BadText

_DATE_OR_DECIMAL: Final = re.compile(
    r"""((\w{2,3}|\w+day),?\ )?  # a weekday
    ( \d{1,4}([-/.])\d\d?\4\d | (19|20)\d\d[01]\d[0-3]\d\b  # 2026-03-04, 4.3.26, 20260304
    | \d\d?[-/.\ ]+[^\W\d]{3,9}[-/.,\ ]+(\d\d){1,2}\b | [^\W\d]{3,9}\.?\ \d\d?,?\ \d{4} )  # 4 Mar 26
    | ([A-Z]{3}\ )?[^\w.,]*[\d.,'\s]*[.,]\d+([eE][-+]?\d+)?\W*([A-Z]{2,3})?$  # -12.50, 1.234,5 EUR""",
    re.VERBOSE,
)


def choose(lines: Sequence[str], first: int, stated: Stated, hint: str, *, is_whole: bool) -> Table | None:
    """Return the table in lines that start at number `first`, or None if it takes more. Raises BadText."""
    top = next((line.strip("\ufeff\r\n") for line in lines if line.strip(f"{DELIMITERS} \ufeff\r\n")), "")
    spaced = [f"{each} " for each in hint or DELIMITERS if 0 < top.count(each) == top.count(f"{each} ")]
    tried = [
        Table(delimiter, quoting, stated).try_on(lines, first, is_whole=is_whole)
        for delimiter in ([stated.delimiter] if stated.delimiter else [*(hint or DELIMITERS), *spaced])
        for quoting in ("csv", "none")
        if quoting == (stated.quoting or "csv") or (delimiter == "\t" and not stated.quoting)
    ]
    rivals = [each for each in tried if each.width != 1 or each is tried[0]]
    tables = [each for each in rivals if not each.error]
    if any(not each.rows if is_whole else len(each.rows) <= each.has_header for each in tables):
        return None
    try:
        if not tables:
            raise BadText(_closest_error(rivals, tried))
        return _only_table(tables, stated, is_whole)
    except ValueError as error:
        title = f"if {top[:60]!r} is a title, skip the lines above the header with --skip-lines N"
        raise BadText(f"{error}; {title}") from None


def _closest_error(rivals: Sequence[Table], tried: Sequence[Table]) -> str:
    best = max(rivals, key=lambda each: (each.width > 1, len(each.rows), len(each.rows and each.rows[0][2])))
    if best.width == 1 or len(best.rows) > 1 + best.has_header:
        return best.error
    if best.stated.columns:
        return f"{best.error}; --columns needs a name for each field"
    narrow = next((each.delimiter for each in tried if each.width == 1), None)
    return f"{best.error}; for one column, pass {option(narrow)}" if narrow else best.error


def _only_table(tables: Sequence[Table], stated: Stated, is_whole: bool) -> Table | None:
    for table in () if stated.first_row or stated.columns else sorted(tables, key=lambda each: -each.width):
        if value := next((each for each in table.names if _DATE_OR_DECIMAL.match(each[:64])), None):
            raise BadText(
                f"line {table.rows[0][0]} looks like data, as it has {value[:40]!r}; if there is no header, "
                "name the columns with --columns NAME,...; if it is the header, pass --first-row header"
            )
    for rows in zip_longest(*(each.rows for each in tables)):
        if None in rows and not is_whole:  # a quote is still open
            return None
        if any(row != rows[0] for row in rows):
            shown = ", or ".join(map(_shown, tables, rows))
            raise BadText(f"line {min(row[0] for row in rows if row)} has several readings: pass {shown}")
    table = tables[-1]
    if len(tables) > 1:  # both quotings of TSV agree, so a later quote has two readings
        table.doubt = QUOTED_FIELD
    _check_names(table, stated)
    return table


def _shown(table: Table, row: Row | None) -> str:
    quoting = f" --quoting {table.quoting}" if table.delimiter == "\t" else ""
    return f"{option(table.delimiter)}{quoting} for {str(row[2] if row else [])[:100]}"


def _check_names(table: Table, stated: Stated) -> None:
    start, _, fields, text = table.rows[0]
    names = Counter(each.strip() for each in fields)
    twice = [name for name, count in names.items() if name and count > 1]
    remedy = "replace the header with --first-row header --columns NAME,..."
    if twice and not stated.columns:
        raise BadText(f"line {start}: several columns have the name {twice[0][:40]!r}; {remedy}")
    if stated.columns and not stated.first_row and (twice or "" in names) and not re.search(r"\d", text):
        raise BadText(f"line {start} may be a header to replace: pass --first-row header or --first-row data")
    for line, _, fields, _ in table.rows[1:] if "" in names and not stated.columns else ():
        table.check_named(line, fields, remedy)
    if stated.key_field:
        key_field_in(table.names, stated.key_field)
