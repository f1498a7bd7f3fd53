"""A second cluster that was started from a copy of the data directories deletes no object."""

import shutil

import pytest

from quorumlog.node.cleaner import sweeper
from tests.cluster.tiering.conftest import Tiered, until
from tests.support.waiting import UNIT_S

DISPUTE = "a second cluster uses the same objects"


async def restart(tiered, times=1):
    for _ in range(times):
        await tiered.log.close()
        await tiered.open()


@pytest.mark.sample(24)
@pytest.mark.parametrize("tiered", ["plain", "versioned"], indirect=True)
@pytest.mark.parametrize("lead", [-1, 0, 1], ids=["earlier-term", "same-term", "later-term"])
async def test_a_copy_that_deletes_a_topic_leaves_the_objects_to_the_original(
    tiered, tmp_path, monkeypatch, lead
):
    await tiered.begin()
    await tiered.log.close()
    monkeypatch.setattr(sweeper, "GRACE_S", 2 * UNIT_S)
    copy = Tiered(tmp_path / "copy", tiered.seaweed, tiered.bucket, tiered.relay)
    shutil.copytree(tiered.path, copy.path)
    for _ in range(lead):
        await copy.open(may_tier=False)
        await copy.log.close()
    await tiered.open()
    await restart(tiered, -lead)
    term, objects = tiered.group.consensus.term, tiered.versions()
    await until(lambda: any(f"-{term}-" in key for key in tiered.claims()))
    await copy.open()
    try:
        assert copy.group.consensus.term == term + lead
        await copy.log.delete_topic("events")
        await until(lambda: DISPUTE in copy.alarms or not set(objects) <= set(tiered.versions()))
        assert await tiered.read() == tiered.expected()
        await until(lambda: DISPUTE in tiered.alarms)
        await tiered.log.close()  # the copy stays blocked without the original, even in later terms
        await restart(copy, 3)
        await until(lambda: DISPUTE in copy.alarms)
    finally:
        await copy.log.close()
    await tiered.open()
    assert await tiered.read() == tiered.expected()
    tiered.delete_claims()
    await tiered.log.delete_topic("events")
    await until(lambda: not (tiered.versions() or tiered.alarms))


@pytest.mark.sample(8)
@pytest.mark.parametrize("tiered", ["versioned"], indirect=True)
async def test_successive_leaders_leave_one_claim_and_raise_no_alarm(tiered):
    await tiered.begin()
    for _ in range(3):
        await restart(tiered)
        own = f"-{tiered.group.consensus.term}-"
        await until(lambda: [own in key for key in tiered.claims()] == [True])  # noqa: B023 - awaited here
    await tiered.log.delete_topic("events")
    await until(lambda: [key for key, _ in tiered.seaweed.versions(tiered.bucket) if own not in key] == [])
    assert not tiered.alarms
