"""Runs with Kafka transactions reach the cases that they are there for, and can be replayed."""

import pytest

from tests.explore.simulation.run import run

DELAYED = "Produce", "AddPartitionsToTxn", "AddOffsetsToTxn", "EndTxn", "TxnOffsetCommit"


@pytest.mark.slow
def test_transactions_survive_delayed_requests_fencing_and_lost_leaders() -> None:
    """Any change in a client's calls changes what a seed reaches, so seeds are run until all cases occur."""
    expected = [
        "committed",
        "aborted",
        "fenced",
        "group-taken",
        "group-committed",
        "group-left",
        *(f"delayed-{api}" for api in DELAYED),
    ]
    missing = {"lose-leader-at-end-txn", *(f"kafka-{each}" for each in expected)}
    for seed in range(20):
        outcome = run(seed, 3, 15.0, "transactions")
        assert outcome.violation is None
        if seed == 0:
            assert outcome.digest == run(seed, 3, 15.0, "transactions", traced=True).digest
        missing.difference_update(outcome.faults)
        if not missing:
            break
    assert not missing
