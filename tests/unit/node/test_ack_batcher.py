"""The group commit of job outcomes."""

import asyncio

import pytest

import quorumlog
from quorumlog.node.service.group.queue.ack_batcher import AckBatcher, AckTarget
from quorumlog.raft.base.errors import OutcomeUnknown
from tests.support.embedded.cleaning import group_of


@pytest.mark.parametrize("turns", [1, 2, 3])
async def test_a_caller_gets_an_error_wherever_the_leadership_ends(tmp_path, turns):
    async with quorumlog.open_async(tmp_path) as log:
        batcher = AckBatcher(group_of(log))
        settling = asyncio.create_task(batcher.settle(AckTarget(1, (1, 0), 1), [(0, 1)]))
        for _ in range(turns):
            await asyncio.sleep(0)
        batcher.stop()
        with pytest.raises(OutcomeUnknown):
            await asyncio.wait_for(settling, 10)
