"""`quorumlog produce`: sends values or lines to a topic, one record each."""

from __future__ import annotations

import click

from quorumlog.command.shell.common_options import CONNECTION
from quorumlog.command.shell.completions import complete_files, complete_topics
from quorumlog.command.shell.connection import run
from quorumlog.command.shell.numbers import MAX_INT32, timeout, whole
from quorumlog.command.shell.parser import OneOf, Options, command

_DEFAULT_DELIVERY_TIMEOUT_S = 30.0  # shorter than that of the library: the user waits

_MAX_TIMESTAMP_MS = (1 << 62) - 1  # arguments.TIMESTAMP_MS_MAX, which is not loaded yet

_FORMAT = """\
Placeholders for templates in -f, separated by literal text:
  %k key          %v, %s value         %p partition
  %T timestamp    %h headers as name=value,...
  A field ends at the first occurrence of the text after it; the last field ends
  with the line. The command reports and skips lines that do not match, and its
  exit code is then 1.
"""


@command(
    "produce",
    "",
    CONNECTION,
    notes=_FORMAT,
    example=(
        "quorumlog produce orders 'one espresso' -k table-7",
        "tail -f app.log | quorumlog produce logs",
        "quorumlog consume orders -e -J | quorumlog produce copies -J",
        "quorumlog produce orders --file orders.ndjson -z zstd",
        "quorumlog produce orders --file orders.csv -f csv --key-field table",
        "echo 'table-7=one espresso' | quorumlog produce orders -f '%k=%v'",
        "echo now | quorumlog produce orders -k table-7 -H source:shell -o json",
    ),
)
@click.argument("topic", metavar="TOPIC", shell_complete=complete_topics)
@click.argument("values", nargs=-1, metavar="VALUE")
@click.option("--count", type=whole(1, MAX_INT32), metavar="N", help="send the values N times (default: 1)")
@click.option(
    "-o",
    "--output",
    type=OneOf(("text", "wide", "json", "pretty", "yaml")),
    default="text",
    help="format for printing each acknowledgement; wide is a plain line (default: text, which "
    "prints no acknowledgements)",
)
@click.option(
    "-i",
    "--input",
    "--file",
    multiple=True,
    metavar="FILE",
    shell_complete=complete_files,
    help="read a file instead of stdin; may be repeated",
)
@click.option(
    "-D",
    "--delimiter",
    default=r"\n",
    metavar="TEXT",
    help=r"separator between records, such as '\0' (default: LF or CRLF); for CSV, between "
    "columns, where ', ' also drops the spaces after each comma",
)
@click.option("--whole", is_flag=True, help="send each file as one record")
@click.option(
    "--raw",
    is_flag=True,
    help="send the exact bytes: do not strip a byte order mark or CR, and do not refuse binary input",
)
@click.option(
    "--encoding",
    metavar="NAME",
    help="convert the input from this encoding, such as cp1252 or utf-16, to UTF-8",
)
@click.option(
    "--skip-lines",
    type=whole(0, MAX_INT32),
    metavar="N",
    help="skip the first N lines of each input, such as a title",
)
@click.option(
    "--quoting",
    type=OneOf(("csv", "none")),
    help="whether quotes enclose CSV fields, or are data (default: csv; with tabs, the one that fits)",
)
@click.option("--columns", metavar="NAME,...", help="names for the columns of CSV that has no header")
@click.option(
    "--first-row",
    type=OneOf(("header", "data")),
    help="what CSV's first row is; --columns replaces a header (default: header, but data with --columns)",
)
@click.option(
    "-f",
    "--format",
    metavar="FORMAT",
    help="input format: json (as from consume -J), csv (CSV or TSV rows become JSON objects), or "
    "a template such as '%k %v', see below",
)
@click.option("-J", "as_json", is_flag=True, help="same as --format json")
@click.option(
    "-K",
    "--key-delimiter",
    metavar="DELIMITER",
    help=r"split each line into key and value at DELIMITER, such as '\t'; lines without it have no key",
)
@click.option(
    "--key-field", metavar="NAME", help="take the key from this CSV column, or field of a JSON line"
)
@click.option("-k", "--key", help="key for records without a key")
@click.option("-H", "--header", multiple=True, metavar="NAME:VALUE", help="add a header; may be repeated")
@click.option(
    "-p",
    "--partition",
    type=whole(0, MAX_INT32),
    metavar="N",
    help="partition (default: by key; round-robin without a key)",
)
@click.option(
    "-T",
    "--timestamp",
    type=whole(-_MAX_TIMESTAMP_MS, _MAX_TIMESTAMP_MS),
    metavar="MS",
    help="timestamp of the records, in ms since 1970 (default: now)",
)
@click.option(
    "-z",
    "--compression",
    type=OneOf(("none", "lz4", "zstd")),
    default="none",
    help="compression codec (default: none)",
)
@click.option("-Z", "--tombstones", is_flag=True, help="send empty values as tombstones (null)")
@click.option(
    "--acks",
    default="all",
    metavar="all",
    help="required acknowledgements; only `all` is valid, because a majority acknowledges every record",
)
@click.option(
    "--delivery-timeout",
    type=timeout(above_zero=True),
    default=_DEFAULT_DELIVERY_TIMEOUT_S,
    metavar="SECONDS",
    help=f"timeout for a record, including retries (default: {_DEFAULT_DELIVERY_TIMEOUT_S:g})",
)
def produce(options: Options) -> int:
    """Send records to a topic: one for each VALUE, or for each line of stdin or the input files.

    A majority of the nodes acknowledges each record. At the end, a summary is printed to stderr. The exit
    code is 1 if any record was not acknowledged.
    """
    from quorumlog.command.produce.line_producer import send_lines  # see main.py

    return run(send_lines, options)
