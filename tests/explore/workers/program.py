"""Program: the worker that a seed stands for."""

from __future__ import annotations

import random
from dataclasses import dataclass, fields

RECORDS = 32  # offsets in each input topic
GAPS = 8  # at most so many of them have no record
RIVAL_RECORDS = 4  # the second member handles at most so many, and the rest of its last batch
LAST_STOP = RECORDS - GAPS - RIVAL_RECORDS - 2  # the worker gets this far, whatever the second member takes

_CONSUMER_READINGS = ("for", "getone", "getmany", "getbatch", "batches")
READINGS = {
    "consumer": _CONSUMER_READINGS,
    "SqlOffsets": _CONSUMER_READINGS,
    "processor": ("for", "next_batch"),
    "process": ("handler",),
    "queue": ("for", "next_job", "transaction", "handler"),
}
HANDLERS = ("fast", "slow", "blocking", "raising", "hanging")


@dataclass(frozen=True, slots=True)
class Program:
    """See the module."""

    seed: int
    kind: str
    is_async: bool
    reading: str
    commit: str  # of a consumer
    commit_interval_ms: int
    size: int  # of a batch, or the concurrency of a handler
    handler: str  # a raising one fails once, and has the record retried; a hanging one hangs at `stop_at`
    stop: str  # how the reading ends: see _stops()
    stop_at: int  # at this call of the handler
    closing: str  # what surrounds the reading: see Worker
    rebalance: str  # what the second member does
    rebalance_at: int  # at this call of the handler
    rival_records: int
    jitter_s: float  # moves the rebalance and the cancellation to another await
    partitions: int
    has_gaps: bool

    def __str__(self) -> str:
        return ", ".join(f"{field.name}={getattr(self, field.name)}" for field in fields(self))

    @property
    def is_consumer(self) -> bool:
        return self.kind in ("consumer", "SqlOffsets")

    @property
    def has_results(self) -> bool:
        """Does it promise exactly-once results?"""
        return self.kind in ("SqlOffsets", "processor", "process") or self.reading == "transaction"

    @property
    def times_out(self) -> bool:
        """Does only the queue's timeout free the job that hangs? After close(), a `with` block keeps it."""
        keeps_job = self.reading == "handler" or self.stop == "close"
        return (self.kind, self.handler) == ("queue", "hanging") and keeps_job

    @property
    def is_batched(self) -> bool:
        return _is_batched(self.kind, self.reading)


def draw(seed: int) -> Program:
    """Return the program of a seed."""
    rng = random.Random(seed)
    kind = rng.choice([*READINGS, "consumer", "queue"])  # these have the most spellings
    is_async, reading, handler = rng.random() < 0.5, rng.choice(READINGS[kind]), rng.choice(HANDLERS)
    stop = rng.choice(_stops(kind, reading, handler, is_async))
    stop_at = rng.randint(2, LAST_STOP)  # a first delivery has rules of its own
    return Program(
        seed=seed,
        kind=kind,
        is_async=is_async,
        reading=reading,
        commit=rng.choice(("after", "after", "after", "manual")),
        commit_interval_ms=rng.choice((20, 5_000)),
        size=rng.choice((1, 3, 7, 50)),
        handler=handler,
        stop=stop,
        stop_at=stop_at,
        closing=rng.choice(_closings(kind, reading, stop)),
        rebalance=rng.choice(("none", "joins", "joins", "leaves")),
        rebalance_at=rng.randint(1, (stop_at + 1) // 2),
        rival_records=rng.randint(1, RIVAL_RECORDS),
        jitter_s=round(rng.uniform(0, 0.05), 3),
        partitions=rng.choice((1, 2, 4)),
        has_gaps=rng.random() < 0.3,
    )


def _is_batched(kind: str, reading: str) -> bool:
    return kind == "processor" or reading in ("getmany", "getbatch", "batches")


def _stops(kind: str, reading: str, handler: str, is_async: bool) -> list[str]:
    """Return the ways to end the reading. "close" and "client close" come from another thread or task."""
    interrupt = "cancel" if is_async else "Ctrl-C"
    closes = ["client close"] if kind in ("processor", "process") else ["close", "client close"]
    if reading != "handler" and handler == "hanging":
        return [interrupt, *closes] if is_async else closes
    if reading != "handler":
        return ["break", "return", "exception", "sys.exit", interrupt]
    if handler == "hanging":
        return [interrupt, *closes]
    return [interrupt, *closes, "idle", "exception" if kind == "process" else "close in the handler"]


def _closings(kind: str, reading: str, stop: str) -> list[str]:
    if kind == "process" or stop in ("close", "client close"):
        return ["with"]
    closings = ["with", "with the client", "finally client.close()", "except, then client.close()"]
    if kind != "processor":  # it has no close()
        closings += ["finally close()", "except, then close()"]
    if kind == "queue" or _is_batched(kind, reading):  # after a single record it looks like a `break`
        closings += ["except inside with"] * 2
    return closings
