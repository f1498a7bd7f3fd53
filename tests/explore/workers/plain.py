"""The well-behaved member of a program's group: it causes the rebalance, and drains what is left."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from quorumlog.client import AlreadyDone, Client, SqlOffsets
from tests.explore.workers.ledger import Call, Ledger
from tests.explore.workers.program import Program

_IDLE_MS = 700  # longer than a rebalance takes on a healthy machine


def work_plainly(
    client: Client, program: Program, ledger: Ledger, name: str, count: int, linger: Callable[[], object]
) -> None:
    """Handle `count` records and the rest of their batch, or fewer if none comes; then leave gracefully."""
    size = 2 if name == "rival" else 100
    calls: list[Call] = []

    def handle(record: Any) -> Call:
        calls.append(call := ledger.begin(name, record))
        if len(calls) == 1:
            linger()
        ledger.finish(call)
        return call

    if program.is_consumer:
        store = SqlOffsets(ledger.connect) if program.kind == "SqlOffsets" else None
        with client.consumer(ledger.topic, group=ledger.name, offsets=store) as consumer:
            while len(calls) < count and (records := consumer.getmany(_IDLE_MS, size)):
                for record in records:
                    call = handle(record)
                    if store is not None:
                        ledger.save(store, call, record)
            consumer.commit()
    elif program.kind == "queue":
        with client.queue(ledger.topic, group=ledger.name, idle_ms=_IDLE_MS) as queue:
            while len(calls) < count and (job := queue.next_job()):
                call = handle(job)
                if program.has_results:
                    with suppress(AlreadyDone), client.transaction() as transaction:
                        transaction.send(ledger.name, call.result)
                        transaction.ack(job)
                else:
                    job.ack_nowait()
    else:
        with client.processor(ledger.topic, group=ledger.name, idle_ms=_IDLE_MS, max_records=size) as steps:
            while len(calls) < count and (batch := steps.next_batch()):
                for record in batch:
                    batch.send(ledger.name, handle(record).result)
            steps.commit()
