"""The sequence rules for Kafka producers, which differ from those of native ones.

- A client bumps its own epoch (KIP-360), separately for each partition, and restarts at sequence 0.
- Sequences wrap from 2^31 - 1 to 0.
- If a producer's state was evicted, or deleted with a topic, its next batch may have any sequence, because an
  error would be fatal to librdkafka. As in Kafka, a retry by such a producer may be stored twice.

A Kafka producer cannot use the id of a native producer, and vice versa.
"""

from __future__ import annotations

from typing import Final

from quorumlog.node.machine.producer.producer import Producer, Sequenced
from quorumlog.node.machine.result import Appended, Refused
from quorumlog.proto.reason import Reason

_SEQUENCES: Final = 2**31


def check_sequence(producer: Producer, append: Sequenced) -> Appended | Refused | None:
    """Return a retried batch's original result, a refusal, or None if the batch is next in sequence."""
    stream, expected = producer.streams.get(append.key), 0
    if stream is None:
        if producer.has_lost_streams:
            return None
    elif append.epoch < stream.epoch:
        problem = f"producer {append.producer_id}: epoch {append.epoch} is fenced by epoch {stream.epoch}"
        return Refused(Reason.FENCED_PRODUCER, problem)
    elif append.epoch == stream.epoch:
        if (first := stream.first_result(append.sequence, append.span)) is not None:
            return first
        expected = stream.next_sequence % _SEQUENCES
    if append.sequence == expected:
        return None
    problem = f"producer {append.producer_id}: expected sequence {expected}, got {append.sequence}"
    return Refused(Reason.OUT_OF_SEQUENCE, problem)
