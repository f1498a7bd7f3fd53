"""Owners take turns: a client that floods the leader holds up itself."""

from __future__ import annotations

import random
from dataclasses import dataclass

import pytest

from quorumlog.raft.base.errors import Busy
from quorumlog.raft.base.fair_queue import FairQueue
from quorumlog.raft.base.proposal import Proposal
from quorumlog.raft.config import QUEUE_BYTES
from quorumlog.raft.proposals import GROUP_BYTES_MAX, OWN_BYTES, ProposalSet

KIB = 1 << 10


@dataclass(slots=True)
class Item:
    owner: str
    number: int
    size: int


def test_one_owner_alone_is_served_in_order() -> None:
    queue = FairQueue[Item](100)
    items = [Item("a", number, 70) for number in range(10)]
    for item in items:
        queue.append("a", item)
    assert [queue.pop() for _ in items] == items


def test_owners_take_turns_and_the_cluster_goes_first() -> None:
    queue = FairQueue[Item](100)
    for owner, count in (("flood", 6), ("modest", 2), ("", 2)):
        for number in range(count):
            queue.append(owner, Item(owner, number, 60))
    order = [queue.pop().owner for _ in range(len(queue))]
    assert order == ["", "", "flood", "flood", "modest", "modest", "flood", "flood", "flood", "flood"]


@pytest.mark.parametrize("seed", range(20))
def test_the_order_of_each_owner_is_kept(seed: int) -> None:
    dice = random.Random(seed)
    queue = FairQueue[Item](dice.choice((1, 50, 1000)))
    put: dict[str, list[int]] = {}
    taken: dict[str, list[int]] = {}
    for number in range(500):
        if len(queue) and dice.random() < 0.5:
            first = queue.first
            item = queue.pop()
            assert item is first
            taken.setdefault(item.owner, []).append(item.number)
        else:
            owner = dice.choice(("", "a", "b", "c"))
            queue.append(owner, Item(owner, number, dice.randrange(200)))
            put.setdefault(owner, []).append(number)
        assert queue.size == sum(item.size for item in queue)
        assert queue.held_by("a") == sum(item.size for item in queue if item.owner == "a")
    while len(queue):
        item = queue.pop()
        taken.setdefault(item.owner, []).append(item.number)
    assert taken == put


def test_a_modest_client_waits_for_a_turn_and_is_never_refused() -> None:
    """Three floods fill the queue as far as they may; the fourth client gets into the next entry."""
    proposals = ProposalSet()
    outcomes: list[object] = []
    floods = ["f0", "f1", "f2"]
    while floods:
        for flood in list(floods):
            try:
                proposals.offer(Proposal(b"", (bytes(60 * KIB),), owner=flood), 9.0, outcomes.append)
            except Busy:
                floods.remove(flood)
    modest = proposals.offer(Proposal(b"", (bytes(100),), owner="modest"), 9.0, outcomes.append)
    own = proposals.offer(Proposal(b"", (bytes(100),)), 9.0, outcomes.append)
    groups = [proposals.next_group() for _ in range(2)]
    assert groups[0][0] is own
    assert modest in groups[0] + groups[1]
    assert sum(pending.size for pending in groups[0]) < 2 * GROUP_BYTES_MAX


def test_how_much_an_owner_may_have() -> None:
    proposals = ProposalSet()
    half = (QUEUE_BYTES - OWN_BYTES) // 2
    assert proposals.has_capacity("a", 2 * half), "one command of any size"
    proposals.offer(Proposal(b"", (bytes(half),), owner="a"), 9.0, lambda outcome: None)
    assert not proposals.has_capacity("a", half)
    assert proposals.has_capacity("b", half // 2)
    assert not proposals.has_capacity("b", half + 1)
    assert proposals.has_capacity("", half + 1), "the cluster's own"
