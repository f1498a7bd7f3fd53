"""Runs with Kafka transactions reach the cases that they are there for, and can be replayed."""

import pytest

from tests.explore.simulation.run import run

DELAYED = "Produce", "AddPartitionsToTxn", "AddOffsetsToTxn", "EndTxn", "TxnOffsetCommit"


@pytest.mark.slow
def test_transactions_survive_delayed_requests_fencing_and_lost_leaders() -> None:
    outcomes = [run(seed, 3, 15.0, "transactions") for seed in (0, 1, 2, 5)]
    assert [each.violation for each in outcomes] == [None] * 4
    assert outcomes[0].digest == run(0, 3, 15.0, "transactions", traced=True).digest
    expected = [
        "committed",
        "aborted",
        "fenced",
        "group-taken",
        "group-committed",
        "group-left",
        *(f"delayed-{api}" for api in DELAYED),
    ]
    assert {"lose-leader-at-end-txn", *(f"kafka-{each}" for each in expected)} <= {
        kind for each in outcomes for kind in each.faults
    }
