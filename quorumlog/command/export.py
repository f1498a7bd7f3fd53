"""`quorumlog export`: writes a range of a topic to a Parquet file."""

from __future__ import annotations

import os
import re
import shlex
import signal
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from itertools import accumulate
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final

import click

from quorumlog.command.shell.common_options import CONNECTION
from quorumlog.command.shell.completions import complete_topics
from quorumlog.command.shell.connection import client_of
from quorumlog.command.shell.numbers import MAX_INT32, whole
from quorumlog.command.shell.parser import OneOf, Options, command
from quorumlog.command.terminal.output import pluralize, print_result, print_stderr
from quorumlog.command.terminal.progress import Progress, activity, wants_progress

if TYPE_CHECKING:
    from quorumlog.client.arrow.omissions import Omissions
    from quorumlog.client.arrow.scan import AsyncScan

_ROW_GROUP_BYTES: Final = 8 * 1024 * 1024  # held in memory; much smaller groups would slow down readers

_HELP = """\
Write a topic's records to the Parquet file FILE, which appears only when it is complete.

Later redactions do not reach the file. This command requires quorumlog[arrow].
"""
_FIXES: Final = {
    "infer": "--infer-all to infer the fields from all records",
    "text": "--field {as_text}, with a --field for each other field that you need",
    "null_field": "--on-error null-field to keep the other fields of such rows",
    "null": "--on-error null to keep such rows without their values",
    "bytes": "--values bytes",
}
_OTHER_FORMATS: Final = frozenset(
    (
        *(".csv", ".tsv", ".txt", ".json", ".jsonl", ".ndjson", ".xml", ".yaml", ".yml", ".html", ".sql"),
        *(".xls", ".xlsx", ".ods", ".arrow", ".feather", ".ipc", ".avro", ".orc", ".pkl", ".h5"),
        *(".db", ".sqlite", ".duckdb", ".gz", ".bz2", ".xz", ".zst", ".zip", ".tar"),
    )
)


@command(
    "export",
    "write a topic to a Parquet file",
    CONNECTION,
    help=_HELP,
    example=("quorumlog export orders orders.parquet --values json --since -1d",),
)
@click.argument("topic", metavar="TOPIC", shell_complete=complete_topics)
@click.argument("file", metavar="FILE", type=click.Path())
@click.option(
    "-o", "--offset", default="start", metavar="WHERE", help="offsets or append times, as for consume"
)
@click.option(
    "-p",
    "--partition",
    type=whole(0, MAX_INT32),
    multiple=True,
    metavar="N",
    help="only this partition; may be repeated",
)
@click.option("--since", metavar="TIME", help="only records whose own timestamp is TIME or later")
@click.option("--until", metavar="TIME", help="only records whose own timestamp is before TIME")
@click.option(
    "--values",
    type=OneOf(("bytes", "text", "json")),
    default="bytes",
    help="json gives each field a column (default: bytes)",
)
@click.option(
    "--field",
    multiple=True,
    metavar="NAME=TYPE",
    help="only this JSON field, as in price=float64, or size=text for any JSON value; may be repeated",
)
@click.option("--infer-all", is_flag=True, help="infer the JSON fields from all records, by reading twice")
@click.option(
    "--on-error",
    type=OneOf(("raise", "null", "null-field")),
    default="raise",
    help="null keeps the row of a bad value, and null-field also its good fields (default: raise)",
)
@click.option("--headers/--no-headers", default=True, help="a column with the records' headers (default: on)")
@click.option("--tombstones", is_flag=True, help="add a column that marks tombstones")
@click.option(
    "--skip-missing",
    is_flag=True,
    help="continue if compaction has removed tombstones after the start offset",
)
@click.option("--force", is_flag=True, help="replace FILE if it exists")
async def export(options: Options) -> int:
    from quorumlog.client.arrow.omissions import Omissions
    from quorumlog.client.base.errors import DeserializationFailed
    from quorumlog.command.terminal.open_transactions import noting_open_transactions
    from quorumlog.proto.extras import require

    require("arrow", "export")
    arguments = _scan_arguments(options)
    if (suffix := Path(options.file).suffix.lower()) in _OTHER_FORMATS:
        print_stderr(f"warning: export always writes Parquet, although the file's name ends with {suffix}")
    omissions = Omissions()
    with _complete_file(_target(options.file, options.force)) as file:
        async with client_of(options) as client, noting_open_transactions(client, [options.topic]):
            with activity("finding the columns"):
                scan = await client.scan(options.topic, **arguments)
            try:
                count = await _write(scan, file, omissions)
            except DeserializationFailed as error:
                record = error.record
                error.message = f"{record.topic}/{record.partition} at offset {record.offset}: {error.cause}"
                error.hint = _advice(error.metadata)
                raise
    print_result(f"exported {pluralize(count, 'record')} to {options.file}")
    _warn(omissions, count, options)
    return 0


def _advice(metadata: Mapping[str, str]) -> str:
    as_text = shlex.quote(f"{metadata.get('field')}=text")
    return "use " + ", or ".join(_FIXES[fix].format(as_text=as_text) for fix in metadata["fixes"].split(","))


def _warn(omissions: Omissions, count: int, options: Options) -> None:
    if omissions.bad_rows:
        problem = (
            f"{omissions.bad_rows:,} of {pluralize(count, 'row')} had errors; see the column parse_error"
        )
        if (options.values, options.on_error) == ("json", "null"):
            problem += ". All their fields are null; --on-error null-field would keep any good ones"
        print_stderr(f"warning: {problem}")


def _scan_arguments(options: Options) -> dict[str, Any]:
    from quorumlog.client.base.errors import UnknownOption
    from quorumlog.command.shell.offset_range import parse_offset, parse_time

    if (options.field or options.infer_all) and options.values != "json":
        raise UnknownOption("--field and --infer-all require --values json")
    offsets = parse_offset(options.offset)
    arguments = {
        "start": offsets.start,
        "strict": not options.skip_missing,
        "end": "latest" if offsets.end is None else offsets.end,
        "partitions": options.partition or None,
        "since": parse_time(options.since, "--since"),
        "until": parse_time(options.until, "--until"),
        "values": options.values,
        "schema": _fields(options.field) or None,
        "on_error": options.on_error.replace("-", "_"),
        "headers": options.headers,
        "tombstones": options.tombstones,
    }
    if options.infer_all:
        arguments["infer_rows"] = None
    return arguments


def _fields(given: Sequence[str]) -> list[Any]:
    import pyarrow as pa

    from quorumlog.client.base.errors import UnknownOption
    from quorumlog.client.column_types.names import type_named
    from quorumlog.client.column_types.parquet import without_nested_views
    from quorumlog.client.column_types.table import SUPPORTED

    fields = []
    for text in given:
        cause = ""
        for sign in reversed(list(re.finditer("=", text))):  # both the name and the type may contain one
            try:
                kind = without_nested_views(type_named(text[sign.end() :]))
                fields.append(pa.field(text[: sign.start()], kind))
                break
            except ValueError as error:
                cause = f": {error}"
        else:
            raise UnknownOption(f"--field: expected NAME=TYPE, with {SUPPORTED}; got {text!r}{cause}")
    return fields


def _target(name: str, may_replace: bool) -> Path:
    from quorumlog.client.base.errors import UnknownOption

    path = Path(os.path.realpath(name))
    if name == "-" or not path.parent.is_dir() or (path.exists() and not path.is_file()):
        raise UnknownOption(f"FILE: expected a regular file in an existing directory, got {name!r}")
    if path.exists() and not may_replace:
        raise UnknownOption(f"FILE: {name} already exists", hint="replace it with --force")
    return path


@contextmanager
def _complete_file(path: Path) -> Iterator[BinaryIO]:
    """Yield a file that becomes `path` if the block succeeds. Parquet's readers skip its hidden name."""
    partial = path.with_name(f".export-{os.urandom(4).hex()}.partial")

    def terminate(number: int, _frame: object) -> None:
        partial.unlink(missing_ok=True)
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)

    before = signal.signal(signal.SIGTERM, terminate)
    try:
        with partial.open("xb") as file:
            if path.exists():
                partial.chmod(path.stat().st_mode)
            yield file
            file.flush()
            os.fsync(file.fileno())
        partial.replace(path)
    finally:
        partial.unlink(missing_ok=True)
        signal.signal(signal.SIGTERM, before)


def _check_types(schema: Any) -> None:
    from quorumlog.client.base.errors import UnknownOption
    from quorumlog.client.column_types.parquet import can_store

    for field in schema:
        if not can_store(field.type):
            raise UnknownOption(
                f"--field {field.name}: Parquet cannot store {field.type}; choose another type, such as text"
            )


async def _write(scan: AsyncScan, file: BinaryIO, omissions: Omissions) -> int:
    """Write all rows, and return their number."""
    import pyarrow as pa
    from pyarrow.parquet import ParquetWriter

    from quorumlog.client.arrow.scan import batches_of

    _check_types(scan.schema)
    offsets = scan.offsets
    ends = dict(zip(offsets, accumulate(map(len, offsets.values())), strict=True))
    total = max(ends.values())
    shown = Progress(total, time.monotonic(), of_offsets=True) if wants_progress() else nullcontext()
    group = []
    count = size = 0
    with shown as progress, ParquetWriter(file, scan.schema) as writer:
        async for batch in batches_of(scan, omissions):
            group.append(batch)
            count += len(batch)
            size += batch.nbytes
            if size >= _ROW_GROUP_BYTES:
                writer.write_table(pa.Table.from_batches(group))
                group.clear()
                size = 0
            if progress is not None:
                partition = batch["partition"][-1].as_py()
                left = offsets[partition][-1] - batch["offset"][-1].as_py()
                progress.update(count, ends[partition] - left, time.monotonic())
        if group:
            writer.write_table(pa.Table.from_batches(group))
    return count
