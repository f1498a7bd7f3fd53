"""Private jobs: the records that the leader appends to a topic for one queue, and that no other reader sees.

A redrive appends one if the job's own record is gone, and so does the mover of hidden jobs (hidden_jobs.py).
The record is a job of its topic like any other, so subscriptions, weights, seeks, trims and retention need no
rule for it. For every other reader its offset is a gap, like that of a transaction marker:

- It is a batch of its own, whose row has the flag ROW_PRIVATE. Archive files and backups keep the flag, and
  never merge such a batch.
- Reader leaves the row out, unless the read's Isolation asks for it. Queues, backups and redactions do.
- A worker's fetch shows that it is one by the token that came with its jobs (session_tokens.py).
- Other queues pass it, because its delay header names its queue.
- Compaction treats it as a record without a key: it replaces no value, and no value replaces it.

Considered and not done: a header that readers filter by, which Kafka's clients would ignore.
"""

from __future__ import annotations

from dataclasses import replace

from quorumlog.node.machine.topics import Topic
from quorumlog.node.service.group.queue.records import append_of
from quorumlog.proto import entry_pb2
from quorumlog.proto.batch import Record
from quorumlog.proto.batch_pb2 import DELAYED_JOBS
from quorumlog.proto.delays import ATTEMPTS_HEADER, Delay


def job_append(
    queue: str, topic: Topic, near: int, record: Record, *, attempts: int = 0, is_private: bool = True
) -> tuple[entry_pb2.Operation, bytes]:
    """Return the operation that appends a ready job for one queue, and its body.

    `near` is its partition, modulo their count. `attempts` have already failed. `is_private` needs
    Feature.PRIVATE_JOBS; without it, plain consumers read the record as they read a delayed job.
    """
    headers = [*record.headers, Delay(0, topic.name, queue).header]
    if attempts:
        headers.append((ATTEMPTS_HEADER, b"%d" % attempts))
    append, body = append_of(topic, near, replace(record, headers=tuple(headers)), DELAYED_JOBS)
    append.is_private = is_private
    return entry_pb2.Operation(append=append), body
