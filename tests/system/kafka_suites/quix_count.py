"""Counts the records of each key with Quix Streams: `quix_count.py BROKERS STATE-DIRECTORY [ID]`.

A transactional id selects exactly-once mode; for an empty one, Quix Streams chooses its own. In that mode,
the program prints a line after every 75th result, inside its transaction, and waits for a line or EOF.
"""

import itertools
import sys

from quixstreams import Application

NUMBERS = itertools.count(1)


def counted(_value, state):
    state.set("count", count := state.get("count", 0) + 1)
    return count


def report(_count):
    if next(NUMBERS) % 75 == 0:
        print("produced", flush=True)
        sys.stdin.readline()


if __name__ == "__main__":
    settings = {}
    if is_exactly_once := len(sys.argv) > 3:
        producer = {"transactional.id": sys.argv[3], "transaction.timeout.ms": 15_000}
        settings = {
            "processing_guarantee": "exactly-once",
            "commit_every": 20,
            "producer_extra_config": producer,
        }
    app = Application(
        broker_address=sys.argv[1],
        state_dir=sys.argv[2],
        consumer_group="count",
        auto_offset_reset="earliest",
        commit_interval=0.2,
        consumer_extra_config={"session.timeout.ms": 6000},
        **settings,
    )
    counts = app.dataframe(app.topic("words")).apply(counted, stateful=True).to_topic(app.topic("counts"))
    if is_exactly_once:
        counts.update(report)
    app.run()
