"""A group's history, which keeps a trim as one item, reads like a list of its last events."""

import random
from types import SimpleNamespace

from quorumlog.node.machine.group import history
from quorumlog.node.machine.group.history import MAX_EVENTS, Event


def test_a_history_has_the_last_events_and_no_item_beyond_them():
    rng, kept, expected = random.Random(0), (), []
    for stamp in range(500):
        if count := rng.choice([0, 0, 0, 1, 2, MAX_EVENTS - 1, MAX_EVENTS]):
            partitions, records = sorted(rng.sample(range(1_000), count)), rng.choices([0, 7, 2**62], k=count)
            context = SimpleNamespace(time_ms=-stamp, stamp=stamp)
            kept = history.with_trim(kept, context, "skipped", 5, partitions, records)
            for partition, lost in zip(partitions, records, strict=True):
                expected.append(
                    Event(-stamp, stamp, "skipped", 0, 5, partition, 1, f"{lost} records are gone")
                )
        else:
            expected.append(Event(-stamp, stamp, "joined", member_id=stamp))
            kept = history.with_event(kept, expected[-1])
        events = history.events_of(kept)
        assert events == expected[-MAX_EVENTS:] == history.events_of(history.history_of(events))
        assert history.event_count(kept) == len(events)
        assert history.event_count(kept[1:]) < MAX_EVENTS
