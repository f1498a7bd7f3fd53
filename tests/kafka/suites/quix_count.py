"""Counts the records of each key with Quix Streams: `quix_count.py BROKERS STATE-DIRECTORY`."""

import sys

from quixstreams import Application


def counted(_value, state):
    state.set("count", count := state.get("count", 0) + 1)
    return count


if __name__ == "__main__":
    app = Application(
        broker_address=sys.argv[1],
        state_dir=sys.argv[2],
        consumer_group="count",
        auto_offset_reset="earliest",
        commit_interval=0.2,
        consumer_extra_config={"session.timeout.ms": 6000},
    )
    app.dataframe(app.topic("words")).apply(counted, stateful=True).to_topic(app.topic("counts"))
    app.run()
