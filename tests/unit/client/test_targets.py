"""Which nodes one request is under way at: without a network."""

from __future__ import annotations

import asyncio
from collections import Counter

import pytest

from quorumlog.client.base import errors
from quorumlog.client.base.errors import Attempt
from quorumlog.client.connection.address_book import AddressBook
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.targets import Targets

LEADER, FOLLOWERS = "n1:1", ("n2:1", "n3:1")


@pytest.fixture
def endpoints() -> AddressBook:
    endpoints = AddressBook([LEADER, *FOLLOWERS], random=lambda: 0.5)
    endpoints.set_leader(LEADER, "n1")
    return endpoints


class Nodes:
    """Followers name a leader; leaders answer when the test says so."""

    def __init__(self, endpoints: AddressBook) -> None:
        self.asked: Counter[str] = Counter()
        self.answers = {address: asyncio.Event() for address in (LEADER, *FOLLOWERS)}
        self.leader = LEADER
        self.followers_asked = asyncio.Event()
        self._endpoints = endpoints

    async def attempt(self, target: Target) -> str:
        self.asked[target.address] += 1
        if target.address in (LEADER, self.leader):
            await self.answers[target.address].wait()
            return target.address
        if min(self.asked[each] for each in FOLLOWERS if each != self.leader) > 1:
            self.followers_asked.set()
        self._endpoints.set_leader(self.leader)
        raise errors.NotLeader(
            "not the leader",
            attempts=[Attempt(target.address, "not the leader")],
            metadata={"leader_address": self.leader},
        )


async def test_a_slow_leader_that_the_others_name_is_awaited(endpoints: AddressBook) -> None:
    """A commit may take longer than others are waited for: given up each time, it would never end."""
    nodes = Nodes(endpoints)
    async with asyncio.timeout(20):
        asking = asyncio.create_task(Targets(endpoints, leader_by="leader").first_answer(nodes.attempt))
        await nodes.followers_asked.wait()
        nodes.answers[LEADER].set()
        assert await asking == LEADER
    assert nodes.asked[LEADER] == 1


@pytest.mark.slow
async def test_a_leader_that_is_gone_is_replaced_by_the_one_that_the_others_name_next(
    endpoints: AddressBook,
) -> None:
    nodes = Nodes(endpoints)
    async with asyncio.timeout(20):
        asking = asyncio.create_task(Targets(endpoints, leader_by="leader").first_answer(nodes.attempt))
        await nodes.followers_asked.wait()
        nodes.leader = "n3:1"
        nodes.answers["n3:1"].set()
        assert await asking == "n3:1"
    assert nodes.asked[LEADER] == 1


@pytest.mark.parametrize("new_node", [LEADER, *FOLLOWERS])
@pytest.mark.parametrize("is_up", [True, False])
async def test_old_nodes_do_not_hide_a_retriable_response(endpoints, new_node, is_up):
    async def attempt(target):
        attempts = [Attempt(target.address, "failed")]
        if target.address != new_node:
            raise errors.Unsupported("too old", attempts=attempts)
        error = (errors.Unavailable if is_up else errors.ConnectionFailed)("not now", attempts=attempts)
        error.answered = is_up
        raise error

    with pytest.raises(errors.QuorumlogError) as caught:
        await Targets(endpoints, lambda _: [LEADER, *FOLLOWERS]).first_answer(attempt)
    assert caught.value.retriable == (is_up or new_node == FOLLOWERS[-1])
    assert len(caught.value.attempts) == 3
