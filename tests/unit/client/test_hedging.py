"""Which requests are hedged, and that a hedge never ends the attempt that it was meant to back up."""

import asyncio

from quorumlog.client.base import errors
from quorumlog.client.connection.endpoints import Endpoints
from quorumlog.client.connection.targets import Targets, is_hedged
from quorumlog.proto import service_pb2


def test_only_reads_are_hedged():
    assert is_hedged(service_pb2.DescribeTopicRequest())
    assert not is_hedged(service_pb2.OpenProducerRequest())


async def test_a_forwarded_request_outlasts_its_hedges_while_the_leader_is_unreachable():
    endpoints = Endpoints(["follower:1", "follower:2"], lambda: 0.5)
    endpoints.set_leader("leader:1")
    endpoints.failed("leader:1", 0.0)
    leader_was_asked = asyncio.Event()

    async def attempt(target):
        if target.address == "leader:1":
            leader_was_asked.set()
            raise errors.ConnectionFailed("the name does not resolve")
        await leader_was_asked.wait()
        if target.no_forward:
            raise errors.NotLeader("not the leader")
        await asyncio.sleep(0.05)  # the way to the leader and back
        return "forwarded"

    assert await Targets(endpoints, leader_by="leader").first_answer(attempt) == "forwarded"
