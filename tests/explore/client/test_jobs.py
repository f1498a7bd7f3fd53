"""The model of queues, with the gate's seeds, and with the faults that it was made to find."""

import random
from collections import Counter

import pytest

from quorumlog.node.cleaner import survey
from quorumlog.node.service.group.queue.queue_partition import QueuePartition
from quorumlog.node.service.group.service import GroupService
from tests.explore.client import jobs
from tests.support.older_level import older_level

pytestmark = pytest.mark.slow


def test_every_kind_of_job_follows_the_rules_of_its_topic():
    jobs.MODEL.run_gate()


def search(kind, *events):
    for seed in range(40):
        jobs.play(random.Random(seed), Counter(), kinds=(kind,), events=events)


def test_it_finds_a_delayed_job_at_a_worker_of_another_topic():
    with older_level(7), pytest.raises(AssertionError, match="a job of another topic"):
        search("delayed", "subscription")


def test_it_finds_a_replay_that_repeats_the_hidden_copies_of_a_job(monkeypatch):
    async def rewind_all(run, _to):
        topics = [each.name for each in jobs.group_of(run.log).machine.topics if each.name != jobs.DEAD]
        await run.log.seek_group(jobs.QUEUE, "earliest", topics=topics)
        return run._ledger.present()

    async def subscribe_to_all(run):
        await run._employ([jobs.TOPICS])

    monkeypatch.setattr(survey, "read_ends", lambda *_: ())  # the copies stay
    monkeypatch.setattr(GroupService, "_repeats_hidden_jobs", lambda *_: False)
    monkeypatch.setattr(jobs.Run, "_seek", rewind_all)
    monkeypatch.setattr(jobs.Run, "_subscription", subscribe_to_all)
    with older_level(7), pytest.raises(AssertionError, match="an ended job ran again"):
        search("delayed", "replay")


def test_it_finds_a_retry_that_ignores_its_delay_after_a_failover(monkeypatch):
    def is_free(partition, offset):
        return offset not in partition.in_flight and partition._is_open(offset)

    monkeypatch.setattr(QueuePartition, "_is_free", is_free)
    with pytest.raises(AssertionError, match="a retry came"):
        search("retried", "failover", "lost session", "subscription")
