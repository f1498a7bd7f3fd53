"""A planted bug breaks an invariant of a part, and the method that breaks it fails."""

from __future__ import annotations

import pytest

from quorumlog.node.machine.part import Parts
from quorumlog.node.machine.producer.producer import Stream
from quorumlog.node.machine.producer.producers import Producers
from quorumlog.node.machine.topics import Topics
from quorumlog.proto import entry_pb2


def test_a_stream_that_is_not_counted_is_noticed() -> None:
    producers = Parts([Producers])[Producers]
    producer = producers.open(entry_pb2.OpenProducer(), None, 0)
    producer.streams[1, 0] = Stream(0)
    with pytest.raises(AssertionError, match="pairs must be 1, not 0"):
        producers.use(producer.producer_id)


def test_a_topic_without_its_name_is_noticed() -> None:
    topics = Parts([Topics])[Topics]
    topics.create(1, "orders", 3, 0)
    topics._by_name.clear()
    with pytest.raises(AssertionError, match="both by id and by name"):
        topics.with_id(1)
