"""What a node counts of each topic is its own: replicated state has none of it."""

from __future__ import annotations

from quorumlog.node.machine.part import Parts
from quorumlog.node.machine.topics import Topics
from quorumlog.node.reading.traffic import Traffic


def test_what_was_appended_is_counted_by_topic_until_the_topic_is_deleted() -> None:
    topics = Topics(Parts([]))
    for topic_id, name in enumerate(("orders", "payments"), 1):
        topics.create(topic_id, name, 2, 0)
    traffic = Traffic(topics)
    traffic.of(1).bytes_out += 5
    traffic.applied({(1, 0): 10, (1, 1): 20, (2, 0): 7})
    assert (traffic.of(1).bytes_in, traffic.of(1).bytes_out, traffic.of(2).bytes_in) == (30, 5, 7)
    topics.delete(1)
    traffic.applied({(1, 0): 0, (1, 1): 0})
    assert traffic.of(1).bytes_in == 0
    traffic.of(1).bytes_in += 1  # by a reader that was not told yet
    assert traffic.of(1).bytes_in == 0, "counters of deleted topics are not kept"
