"""Output: results to stdout as text, JSON or YAML, everything else to stderr."""

from __future__ import annotations

import dataclasses
import datetime as dt
import json
import os
import re
import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from unicodedata import category, east_asian_width

if TYPE_CHECKING:
    import logging

    from quorumlog.client.base.errors import QuorumlogError

_quiet = False  # --quiet: set once, before a command runs

_NUMBER = re.compile(r"(<=|>=)?\d[\d.,]*( \w+)?|-")  # may be a bound, have a unit, or be unknown

_KEPT = "\n\t"
_CONTROLS = [*range(0x20), 0x7F, *range(0x80, 0xA0)]  # C0, DEL, C1
_VISIBLE = {code: f"\\x{code:02x}" for code in _CONTROLS if chr(code) not in _KEPT}
_IN_CELL = {code: f"\\x{code:02x}" for code in _CONTROLS} | str.maketrans(
    {"\n": "\\n", "\r": "\\r", "\t": "\\t", "\u2028": "\\u2028", "\u2029": "\\u2029"}
)
_VISIBLE_JSON = {code: f"\\u{code:04x}" for code in _CONTROLS if chr(code) not in _KEPT}


def print_structured(value: Any, output: str) -> bool:
    """Print a value as `--output` asks for it. Return False without printing if it asks for text."""
    if output in ("json", "pretty"):
        print_json(value, indent=2 if output == "pretty" else None)
    elif output == "yaml":
        print_yaml(value)
    else:
        return False
    return True


def print_yaml(value: Any) -> None:
    """Print a value, dataclasses included, as a YAML document; several form a stream."""
    print_result(f"---\n{as_yaml(value)}", end="")


def as_yaml(value: Any) -> str:
    """Return a value, dataclasses included, as YAML. Needs the extra `cli`."""
    import yaml

    class Dumper(yaml.SafeDumper):
        """Writes text of several lines as a block, which keeps the expressions of alerts readable."""

        def represent_scalar(self, tag: str, value: Any, style: str | None = None) -> yaml.ScalarNode:
            return super().represent_scalar(tag, value, "|" if "\n" in value else style)

    plain = json.loads(as_json(value))
    return yaml.dump(plain, Dumper=Dumper, sort_keys=False, allow_unicode=True, width=sys.maxsize)


def print_json(value: Any, indent: int | None = None) -> None:
    """Print a value, dataclasses included, as JSON: on one line, or indented."""
    text = as_json(value, indent)
    print(visible_json(text) if sys.stdout.isatty() else text, flush=True)


def as_json(value: Any, indent: int | None = None) -> str:
    """Return a value, dataclasses included, as JSON."""
    return json.dumps(value, default=_plain, ensure_ascii=False, indent=indent)


def print_result(text: str, end: str = "\n") -> None:
    """Print a result to stdout; on a terminal, with control characters made visible."""
    print(_shown(text), end=end, flush=True)


def _shown(text: str) -> str:
    return visible_text(text) if sys.stdout.isatty() else text


@dataclasses.dataclass(frozen=True, slots=True)
class Styled:
    """A table cell with a style for the `rich` library, which applies only on a terminal."""

    text: str
    style: str

    def __str__(self) -> str:
        return self.text


def print_table(titles: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
    """Print rows under titles, with numbers aligned to the right.

    A cell may be Styled; styles appear only on a terminal without NO_COLOR. Long rows are never cut off.
    Each row is one line, also in a pipe: line breaks, tabs and other control characters are escaped.
    """
    rows = list(rows)
    cells = [[_text(cell) for cell in row] for row in rows]
    columns = list(zip(titles, *cells, strict=True))
    widths = [max(map(_width, column)) for column in columns]
    numeric = [bool(cells) and all(map(_is_numeric, column[1:])) for column in columns]

    def line(row: Sequence[object]) -> str:
        padded = []
        for cell, width, to_the_right in zip(row, widths, numeric, strict=True):
            space = " " * (width - _width(_text(cell)))
            padded.append(space + _painted(cell) if to_the_right else _painted(cell) + space)
        return "  ".join(padded).rstrip()

    print(line([Styled(title, "bold") for title in titles]), *map(line, rows), sep="\n", flush=True)


def _width(text: str) -> int:
    """Return the terminal columns that `text` takes. It must contain no control characters."""
    if text.isascii():
        return len(text)
    wide = sum(east_asian_width(character) in ("F", "W") for character in text)
    return len(text) + wide - sum(category(character) in ("Cf", "Me", "Mn") for character in text)


def _painted(cell: object) -> str:
    """Return the text of a cell, with its style if rich is installed and stdout takes colours."""
    if not isinstance(cell, Styled) or not cell.style or not _in_colour():
        return _text(cell)
    try:
        from rich.style import Style
    except ImportError:
        return _text(cell)
    return Style.parse(cell.style).render(_text(cell))


def _in_colour() -> bool:
    """Return whether stdout shows colours and the user wants them."""
    return sys.stdout.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"


def set_quiet(quiet: bool) -> None:
    """Turn print_info() off or on."""
    global _quiet
    _quiet = quiet


def print_info(text: str) -> None:
    """Print progress, a summary or a hint to stderr, unless --quiet is given."""
    if not _quiet:
        print_stderr(text)


def print_stderr(text: str, end: str = "\n") -> None:
    """Print an error or a warning to stderr, also with --quiet."""
    print(visible_text(text) if sys.stderr.isatty() else text, end=end, file=sys.stderr, flush=True)


def print_error(error: QuorumlogError) -> None:
    """Print the message, the nodes that were tried, and advice."""
    from quorumlog.command.terminal.wording import hint_of, message_of

    print_stderr(f"error: {message_of(error)}")
    if len(error.attempts) > 1 or not error.answered:
        for attempt in error.attempts:
            print_stderr(f"  tried {attempt}")
    if error.outcome_unknown:
        print_stderr("  outcome unknown: the write may or may not have been applied")
    if hint := hint_of(error):
        print_info(f"hint: {hint}")


def describe_os_error(error: OSError) -> str:
    """Return the message of an operating system's error, without its number."""
    named = f"{error.filename}: " if error.filename is not None else ""
    return f"{named}{error.strerror}" if error.strerror else str(error) or type(error).__name__


def format_size(size: int) -> str:
    """Format a number of bytes: 512 B, 1.5 KiB, 20 MiB."""
    amount = float(size)
    for unit in ("B", "KiB", "MiB", "GiB"):
        if amount < 1024:
            return f"{amount:.0f} {unit}" if amount >= 10 or unit == "B" else f"{amount:.1f} {unit}"
        amount /= 1024
    return f"{amount:.1f} TiB"


def format_duration(duration_ms: int) -> str:
    """Format a duration: 12 s, 3 min, 5 h, 2 d."""
    seconds = duration_ms // 1000
    for unit, size in (("d", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{seconds // size} {unit}"
    return f"{seconds} s"


def pluralize(count: int, noun: str, plural: str = "") -> str:
    """Return "1 record", "2,000 records". `plural`: for nouns that do not just add an s."""
    return f"{count:,} {noun if count == 1 else plural or noun + 's'}"


def _text(cell: object) -> str:
    return "" if cell is None else str(cell).translate(_IN_CELL)


def _is_numeric(cell: str) -> bool:
    return not cell or _NUMBER.fullmatch(cell) is not None


def _plain(value: object) -> object:
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return dataclasses.asdict(value)
    raise TypeError(f"cannot print {value!r} as JSON")


def log_to_stderr() -> None:
    """Log the client's actions to stderr, for --verbose."""
    import logging

    handler = logging.StreamHandler()
    handler.setFormatter(logging.Formatter("%(asctime)s %(name)s: %(message)s"))
    handler.addFilter(_made_visible)
    logger = logging.getLogger("quorumlog.client")
    logger.addHandler(handler)
    logger.setLevel(logging.DEBUG)


def warn_on_stderr() -> None:
    """Print logged warnings in the CLI's style, unless --verbose has installed a handler for them."""
    import logging

    class Warnings(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            with suppress(OSError):  # a closed stderr must not fail the call that logs
                print_stderr(f"{record.levelname.lower()}: {self.format(record)}")

    logging.lastResort = Warnings(logging.WARNING)


def _made_visible(record: logging.LogRecord) -> bool:
    """Make control characters visible: log lines contain text from nodes."""
    if sys.stderr.isatty():
        record.msg, record.args = visible_text(record.getMessage()), None
    return True


def format_time(time: dt.datetime) -> str:
    """Return 2025-01-31T12:00:00.123+00:00, in the time's own zone."""
    return time.isoformat(timespec="milliseconds")


def to_local_time(time: dt.datetime) -> dt.datetime:
    """Convert a time to the zone of this machine; keep it if the result is outside the years 1 to 9999."""
    try:
        return time.astimezone()
    except (OverflowError, OSError, ValueError):
        return time


def visible(data: bytes) -> bytes:
    """Return text that is safe for a terminal: control bytes, and bytes that are not UTF-8, as \\xHH."""
    return visible_text(data.decode("utf-8", "backslashreplace")).encode()


def visible_text(text: str) -> str:
    """Escape control characters as \\xHH, so that a record cannot send commands to a terminal.

    Newlines and tabs are kept. Output to a pipe or file is escaped only in tables.
    """
    return text.translate(_VISIBLE)


def visible_json(text: str) -> str:
    """Return JSON with control characters written as \\u00HH; JSON itself allows some of them."""
    return text.translate(_VISIBLE_JSON)
