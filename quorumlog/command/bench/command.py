"""`quorumlog bench produce | consume | both`: throughput and latency of a cluster, measured from here."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import click

from quorumlog.command.shell.common_options import CONNECTION, OUTPUT
from quorumlog.command.shell.completions import complete_topics
from quorumlog.command.shell.confirmation import declined
from quorumlog.command.shell.connection import client_of, run
from quorumlog.command.shell.ignored_options import warn_ignored
from quorumlog.command.shell.numbers import MAX_INT32, seconds, size, whole
from quorumlog.command.shell.parser import Argument, Command, Group, OneOf, Options, Parameters, command
from quorumlog.command.terminal.output import (
    pluralize,
    print_error,
    print_info,
    print_result,
    print_stderr,
    print_structured,
    print_table,
)

if TYPE_CHECKING:
    from quorumlog.client.aio import AsyncClient
    from quorumlog.command.bench.clients import Producers, Stop
    from quorumlog.command.bench.load import Load, Meter, Results

_PREFIX = "quorumlog-bench-"
_RECORDS = 100_000
_BATCH = 100
_CONCURRENCY, _CONCURRENCY_OPEN = 16, 1_000
_SIZE_MAX = 1 << 20  # the limit of a record
_INTERRUPTED = 130

_MODES = {
    "produce": (
        "measure sending: throughput, and latency of acknowledgements",
        "Send records, and measure the time until a majority of the nodes has each one on disk.",
    ),
    "consume": (
        "measure reading a topic",
        "Read a topic from start to end. Without TOPIC, a new topic is filled before the timing starts.",
    ),
    "both": (
        "measure sending and reading at once, and end-to-end latency",
        "Send records and read them at the same time. 'end to end' is the latency from sending to reading.",
    ),
}
_ABOUT = """
Without TOPIC, the command creates a topic and deletes it at the end. Values are random hexadecimal digits.

With --rate, latency is measured from each record's scheduled time, even if the cluster falls behind, so
choose a rate that it can sustain. Without --rate, the next batch starts when one is acknowledged, and the
latency includes waiting behind other batches. Ctrl-C prints the results so far.
"""


def _rate(text: str) -> float:
    rate = float(text)
    if not 0.01 <= rate <= 1e9:
        raise click.BadParameter(f"expected 0.01 or more, got {text}")
    return rate


def _size(text: str) -> int:
    found = size(text)
    if not 1 <= found <= _SIZE_MAX:
        raise click.BadParameter(f"expected 1 to 1MiB, such as 100 or 4KiB; got {text!r}")
    return found


def _options_of(mode: str) -> Parameters:
    """Return the options of `bench produce`, `consume` or `both`, in the order of the help page."""
    number = whole(1, MAX_INT32)
    if mode == "consume":
        what = "number of readers; each reads the whole topic (default: 1)"
    else:
        what = f"batches in flight (default: {_CONCURRENCY}, or up to {_CONCURRENCY_OPEN} with --rate)"
    pace = (
        click.Option(["--rate"], type=_rate, metavar="N", help="records per second (default: no limit)"),
        click.Option(
            ["--batch"],
            type=number,
            metavar="N",
            help=f"records per batch (default: {_BATCH}, or 1 with --rate)",
        ),
    )
    return (
        Argument(
            ["topic"],
            metavar="TOPIC",
            required=False,
            default="",
            shell_complete=complete_topics,
            about="an existing topic (default: a new one)",
        ),
        click.Option(
            ["--records"],
            type=number,
            metavar="N",
            help=f"number of records (default: {_RECORDS}, or unlimited with --duration)",
        ),
        click.Option(["--duration"], type=seconds, metavar="TIME", help="how long to run, such as 30s or 2m"),
        click.Option(
            ["--size"],
            type=_size,
            default="100",
            metavar="BYTES",
            help="bytes per record value (default: 100)",
        ),
        *(pace if mode != "consume" else ()),
        click.Option(["--concurrency"], type=number, metavar="N", help=what),
        click.Option(
            ["-z", "--compression"],
            type=OneOf(("none", "lz4", "zstd")),
            default="none",
            help="compression codec (default: none)",
        ),
        click.Option(
            ["-p", "--partitions"],
            type=number,
            default=3,
            metavar="N",
            help="partitions of the new topic (default: 3)",
        ),
        click.Option(["-y", "--yes", "--force"], is_flag=True, help="write to TOPIC without confirmation"),
    )


def _command(mode: str) -> Command:
    text, description = _MODES[mode]

    @command(
        mode,
        text,
        _options_of(mode),
        CONNECTION,
        OUTPUT,
        help=description + _ABOUT,
        example=(f"quorumlog bench {mode}", f"quorumlog bench {mode} --duration 30s --size 1KiB"),
    )
    def start(options: Options) -> int:
        options.mode = mode
        return _start(options)

    return start


def _start(options: Options) -> int:
    if options.mode == "both" and options.size < 16:
        print_stderr("error: --size: expected 16 or more bytes, since each value must hold its send time")
        return 2
    if options.topic and options.mode == "consume":
        warn_ignored("when reading an existing topic", "size", "compression")
    elif options.topic:
        question = f"write benchmark records to {options.topic}"
        code = declined(options, f"writing to {options.topic}", question)
        if code is not None:
            return code
    return run(_bench, options)


def _load_of(options: Options) -> Load:
    from quorumlog.command.bench.load import Load

    rate = getattr(options, "rate", None)
    reads = options.mode == "consume"
    records = options.records
    if records is None and options.duration is None and not (reads and options.topic):
        records = _RECORDS
    return Load(
        records=records,
        duration_s=options.duration,
        size=options.size,
        rate=rate,
        batch=getattr(options, "batch", None) or (1 if rate else _BATCH),
        concurrency=options.concurrency or (1 if reads else _CONCURRENCY_OPEN if rate else _CONCURRENCY),
    )


async def _bench(options: Options) -> int:
    import asyncio
    import logging
    import secrets
    import signal

    from quorumlog.command.bench.clients import Stop

    logging.getLogger("quorumlog.client").setLevel(logging.ERROR)  # the table counts failed records

    load, stop = _load_of(options), Stop()
    topic = options.topic or _PREFIX + secrets.token_hex(4)
    interrupted = asyncio.Event()

    def interrupt() -> None:
        interrupted.set()
        if sys.stderr.isatty():
            print_info(
                "\nwaiting a few seconds for the batches in flight; press Ctrl-C again to stop at once"
            )
        stop.event.set()
        asyncio.get_running_loop().remove_signal_handler(signal.SIGINT)  # the next Ctrl-C stops at once

    async with client_of(options) as client:
        if len((await client.ensure_topic(topic, options.partitions)).partitions) != options.partitions:
            warn_ignored("on an existing topic", "partitions")
        asyncio.get_running_loop().add_signal_handler(signal.SIGINT, interrupt)
        try:
            sides = await _measure(client, topic, load, options, stop)
            # Before deleting the topic, which takes long if there is no leader.
            _print(topic, load, sides, options, interrupted=interrupted.is_set())
        finally:
            if not options.topic:
                await _delete(client, topic)
    if stop.failure is not None:
        print_error(stop.failure)
        return 1
    return _INTERRUPTED if interrupted.is_set() else 0


async def _delete(client: AsyncClient, topic: str) -> None:
    from quorumlog.client.base.errors import QuorumlogError

    try:
        await client.delete_topic(topic)
    except QuorumlogError as error:
        print_info(
            f"hint: {topic} was not deleted: {error.message}; to delete it: quorumlog topic delete {topic}"
        )


async def _measure(
    client: AsyncClient, topic: str, load: Load, options: Options, stop: Stop
) -> dict[str, Results]:
    """Run the benchmark. Return its results under the keys "produce", "consume" or "end to end"."""
    import secrets
    from dataclasses import replace
    from random import Random

    from quorumlog.command.bench.clients import Consumers, Producers
    from quorumlog.command.bench.load import Values, figures

    codec = None if options.compression == "none" else options.compression
    run_id = secrets.token_bytes(8) if options.mode == "both" else b""
    values = Values(load.size, Random(), run_id)
    if options.mode == "consume":
        if not options.topic:
            filling = replace(
                load, records=load.records or _RECORDS, duration_s=None, concurrency=_CONCURRENCY
            )
            filler = Producers(topic, filling, values, stop)
            async with _Progress("fill", filler.meter, filling):
                await filler.run(client, codec, open_first=False)
        consumers = Consumers(topic, load, stop)
        async with _Progress("consume", consumers.meter, load):
            await consumers.run(client)
        return {"consume": figures(consumers.meter)}
    producers = Producers(topic, load, values, stop)
    async with _Progress("produce", producers.meter, load):
        if options.mode == "produce":
            await producers.run(client, codec)
            return {"produce": figures(producers.meter)}
        return await _produce_and_read(client, topic, producers, codec, run_id)


async def _produce_and_read(
    client: AsyncClient, topic: str, producers: Producers, codec: str | None, run_id: bytes
) -> dict[str, Results]:
    import asyncio

    from quorumlog.command.bench.clients import TailReader
    from quorumlog.command.bench.load import figures

    reader, ready = TailReader(topic, run_id), asyncio.Event()
    reading = asyncio.create_task(reader.run(client, ready))
    try:
        waiting = asyncio.create_task(ready.wait())
        await asyncio.wait((reading, waiting), return_when=asyncio.FIRST_COMPLETED)
        waiting.cancel()
        await producers.run(client, codec)
        await reader.wait_for(producers.meter.records)
    finally:
        reading.cancel()
        await asyncio.gather(reading, waiting, return_exceptions=True)
    return {"produce": figures(producers.meter), "end to end": figures(reader.meter)}


class _Progress:
    """Shows the progress on a terminal, twice a second."""

    def __init__(self, what: str, meter: Meter, load: Load) -> None:
        self._what = what
        self._meter = meter
        self._most = f" of {load.records:,}" if load.records is not None else ""

    async def __aenter__(self) -> None:
        import asyncio

        self._task = asyncio.create_task(self._show()) if sys.stderr.isatty() else None

    async def __aexit__(self, *_: object) -> None:
        if self._task is not None:
            self._task.cancel()
            print("\r\x1b[2K", end="", file=sys.stderr, flush=True)

    async def _show(self) -> None:
        import asyncio

        shown = 0
        while True:
            await asyncio.sleep(0.5)
            records = self._meter.records
            text = f"{self._what}: {records:,}{self._most} records, {2 * (records - shown):,}/s"
            print(f"\r\x1b[2K{text}", end="", file=sys.stderr, flush=True)
            shown = records


_TITLES = ("", "RECORDS", "RECORDS/S", "MB/S", "P50 ms", "P99 ms", "P99.9 ms", "MAX ms", "UNACKED")


def _print(topic: str, load: Load, sides: dict[str, Results], options: Options, *, interrupted: bool) -> None:
    result = {"topic": topic, "mode": options.mode, "load": load, "interrupted": interrupted}
    result |= {"compression": options.compression}
    if print_structured(
        result | {name.replace(" ", "_"): side for name, side in sides.items()}, options.output
    ):
        return
    paced = f"{load.rate:,g} records/s" if load.rate is not None else "no rate limit"
    print_result(f"{topic}: {_how_much(load, options)}, {paced}{'; interrupted' if interrupted else ''}\n")
    print_table(_TITLES, [_row(name, side) for name, side in sides.items()])


def _how_much(load: Load, options: Options) -> str:
    if options.mode == "consume":
        return pluralize(load.concurrency, "reader")
    sizes = f"values of {pluralize(load.size, 'byte')}"
    codec = "" if options.compression == "none" else f", {options.compression}"
    return f"{sizes}{codec}, {load.concurrency} x {pluralize(load.batch, 'record')} in flight"


def _row(name: str, side: Results) -> tuple[object, ...]:
    latencies = (side.p50_ms, side.p99_ms, side.p99_9_ms, side.max_ms)
    return (
        name,
        f"{side.records:,}",
        f"{side.records_per_s:,.0f}",
        f"{side.mb_per_s:.2f}",
        *(None if each is None else f"{each:.2f}" for each in latencies),
        side.failed,
    )


bench = Group("bench", "Measure the throughput and latency of a cluster.", *map(_command, _MODES))
