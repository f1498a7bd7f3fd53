"""The model of queues, with the gate's seeds, and with the faults that it must find."""

import random
from collections import Counter

import pytest

from quorumlog.node.service.group.queue.queue_partition import QueuePartition
from tests.explore.features import jobs
from tests.explore.features.job_ledger import KINDS
from tests.support.seeds import seed_for

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("event", jobs.EVENTS)
def test_every_job_runs_on_time_unless_something_names_it(event):
    jobs.MODEL.run_until([f"{kind}, {event}" for kind in KINDS], first=event)


def search(kinds, *events):
    for number in range(30):
        jobs.play(random.Random(seed_for(f"jobs {number}")), Counter(), kinds, events)


def test_it_finds_a_retry_that_ignores_its_delay_after_a_failover(monkeypatch):
    def is_free(partition, offset):
        return offset not in partition.in_flight and partition._is_open(offset)

    monkeypatch.setattr(QueuePartition, "is_free", is_free)
    with pytest.raises(AssertionError, match="a retry came"):
        search(("retried",), "failover", "lost session", "subscription")
