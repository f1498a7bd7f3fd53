"""The model of queues, with the gate's seeds, and with the faults that it was made to find."""

import random
from collections import Counter

import pytest

from quorumlog.node.service.group.queue.queue_partition import QueuePartition
from tests.explore.client import jobs

pytestmark = pytest.mark.slow


def test_every_kind_of_job_follows_the_rules_of_its_topic():
    jobs.MODEL.run_gate()


def search(kind, *events):
    for seed in range(40):
        jobs.play(random.Random(seed), Counter(), kinds=(kind,), events=events)


def test_it_finds_a_retry_that_ignores_its_delay_after_a_failover(monkeypatch):
    def is_free(partition, offset):
        return offset not in partition.in_flight and partition._is_open(offset)

    monkeypatch.setattr(QueuePartition, "is_free", is_free)
    with pytest.raises(AssertionError, match="a retry came"):
        search("retried", "failover", "lost session", "subscription")
