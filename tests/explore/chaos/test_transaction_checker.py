"""The checker of Kafka transactions finds each anomaly, and allows what Kafka allows."""

import math
from dataclasses import replace

import pytest

from tests.explore.chaos.checker import check
from tests.explore.chaos.history import CommittedRead, History, Outcome, Transaction, load, to_json
from tests.explore.chaos.transaction_checker import COMPACTED

TOPIC = "transactions"


def records(topic=TOPIC, **offsets):
    return {value: [topic, 0, offset, "key"] for value, offset in offsets.items()}


def read(start, end, found, at_s=9.0, topic=TOPIC):
    return CommittedRead("reader", topic, 0, start, end, at_s, found)


def history(topic=TOPIC, reads=None, **changes):
    """A commit, an abort, a commit without a response that took effect, and the final offset fetch."""
    transactions = {
        "committed": Transaction("tx", 0, -1, records(topic, a=0, b=1), True, 1.0, Outcome.OK),
        "aborted": Transaction("tx", 1, 0, records(topic, c=3), True),
        "unknown": Transaction("tx", 2, 0, records(topic, d=5, e=6), True, 3.0, Outcome.INFO),
        "final": Transaction("tx", 3, 2, commit_s=4.0, outcome=Outcome.OK),
    }
    return History(
        transactions=[replace(each, **changes.get(name, {})) for name, each in transactions.items()],
        committed_reads=reads or [read(0, math.inf, {0: "a", 1: "b", 5: "d", 6: "e"}, topic=topic)],
    )


CASES = {
    "correct": (history(), set()),
    "an unknown commit did not happen": (
        history(reads=[read(0, math.inf, {0: "a", 1: "b"})], final={"position": 0}),
        set(),
    ),
    "compaction keeps the newest": (history(COMPACTED, [read(0, 8, {6: "e"}, topic=COMPACTED)]), set()),
    "compaction drops the newest": (history(COMPACTED, [read(0, 8, {5: "d"}, topic=COMPACTED)]), {"torn"}),
    "a committed record is skipped": (history(reads=[read(0, 3, {0: "a"})]), {"lost"}),
    "a committed offset is missing": (history(aborted={"position": -1}), {"lost"}),
    "a retry is appended": (history(reads=[read(0, 3, {0: "a", 1: "b", 2: "b"})]), {"duplicated"}),
    "two values at one offset": (history(aborted={"records": records(c=1)}), {"diverged"}),
    "an aborted record is read": (history(reads=[read(3, 4, {3: "c"})]), {"aborted_read"}),
    "an open record is read": (history(reads=[read(0, 1, {0: "a"}, at_s=0.5)]), {"aborted_read"}),
    "an aborted offset is fetched": (history(unknown={"position": 1}), {"aborted_read"}),
    "a failed commit takes effect": (history(unknown={"outcome": Outcome.FAIL}), {"aborted_read"}),
    "half of the records": (history(reads=[read(5, 8, {5: "d"})]), {"torn"}),
    "records without the offset": (history(final={"position": 0}), {"torn"}),
    "the offset without records": (history(reads=[read(5, 8, {})]), {"torn"}),
    "a fenced instance commits": (history(final={"commit_s": math.inf}), {"zombie"}),
    "a failed write has an offset": (history(aborted={"problem": "offset 0"}), {"wrong_response"}),
}


@pytest.mark.parametrize("case", CASES)
def test_a_saved_history_gets_its_verdict(case):
    given, kinds = CASES[case]
    saved = load(to_json(event) + "\n" for event in given)
    assert saved == given
    assert {each.kind for each in check(saved).violations} == kinds
