"""A relayed stream keeps its responses and its status if it ends while a request is being written."""

from __future__ import annotations

import asyncio
import itertools

import pytest

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.requests.call import ANYONE
from quorumlog.node.requests.outcomes import Writes
from quorumlog.node.requests.read_ahead import ReadAhead
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from tests.support.local_node import TIMEOUT_S
from tests.support.node.requests import request_of
from tests.support.waiting import until

GOOD = request_of().SerializeToString()


class EagerClient:
    """A client's stream that always has another request, so the relay is always writing."""

    caller = ANYONE
    owner = "eager"
    may_forward = True

    def __init__(self, requests):
        self._requests = requests
        self.writes = Writes()
        self.response_count = 0

    def time_left_s(self, default_s):
        return TIMEOUT_S

    async def accept(self):
        pass

    async def read(self):
        return next(self._requests)

    async def write(self, message):
        self.response_count += 1


async def relayed(follower, client):
    ahead = ReadAhead(client, follower.admission.memory)
    with pytest.raises(Refusal) as caught:
        await follower.node._parts.router.relay(Method.PRODUCE_STREAM, client, TIMEOUT_S, ahead)
    return caught.value.refused.reason


async def test_the_leader_ends_the_stream(pair):
    leader, follower = pair
    await leader.create("orders")
    reasons = []
    for count in range(10):
        client = EagerClient(itertools.chain([GOOD] * count, itertools.repeat(b"\xff")))
        reasons.append(await relayed(follower, client))
        assert client.response_count == count
    # gRPC does not promise to report the status before the end of the responses.
    assert reasons.count(Reason.BAD_REQUEST) >= 8


async def test_the_follower_stops(pair):
    leader, follower = pair
    await leader.create("orders")
    client = EagerClient(itertools.repeat(GOOD))
    relaying = asyncio.ensure_future(relayed(follower, client))
    await until(lambda: client.response_count, pause_s=0)
    follower.node._parts.router.stop()
    assert await relaying is Reason.SHUTTING_DOWN
    assert client.response_count == (await leader.fetch("orders", 0)).high_watermark
