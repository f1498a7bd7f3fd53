"""Three nodes' request budgets on generated schedules, without I/O: requests end, and their bytes return.

A step is one tick. Leadership moves, each node learns of it late, uploads are fast or slow, and clients
cancel. No sender may be disconnected, so no request ends only because the budget gave up on another.
"""

import random

from quorumlog.node.requests.request_budget import SMALL_BYTES, Awaiting, Charge, Lane, RequestBudget
from quorumlog.proto.protocol import MIB
from tests.support.seeds import seed_for

BUDGET_BYTES = 32 * MIB
SIZES = 100, SMALL_BYTES, MIB, 3 * MIB, 6 * MIB, 20 * MIB
BUSY_STEPS = 40  # in which clients arrive and leadership moves
STEPS_MAX = 20_000  # far more than the slow uploads need one after another


class Request:
    """The budget's Sender. Its life is a generator that yields whenever it waits for the next step."""

    peer = "a sender"

    def __init__(self):
        self.is_granted = False

    def on_granted(self):
        self.is_granted = True

    def abort(self):
        raise AssertionError("the budget was stuck, and disconnected a sender")

    def wait_for(self, charge):
        """Wait as a listener does, so that a missing callback is a hang."""
        self.is_granted = not charge.is_waiting
        while not self.is_granted:
            yield


class Cluster:
    def __init__(self, seed):
        self.random = random.Random(seed)
        self.slow_share = self.random.choice((0, 0.2, 0.8))  # of the clients
        self.timers = []
        self.budgets = [RequestBudget(BUDGET_BYTES, self.call_later) for _ in range(3)]
        self.leader = 0
        self.views = [0, 0, 0]  # the leader according to each node
        self.requests = []
        self.lanes_seen = set()

    def call_later(self, _delay_s, callback):
        self.timers.append(callback)

    def charge(self, node, size, request, *, is_grpc, is_forwarded=False):
        budget = self.budgets[node]
        is_unsized = is_grpc and size > SMALL_BYTES and self.random.random() < 0.5
        return Charge(budget.unsized if is_unsized else budget.pool_for(size), size, request, is_forwarded)

    def from_client(self, node, size, *, is_slow):
        request = Request()
        is_grpc = not is_slow and self.random.random() < 0.5
        charge = self.charge(node, size, request, is_grpc=is_grpc)
        try:
            yield from request.wait_for(charge)
            if size > SMALL_BYTES and not is_grpc:
                yield from self.upload(request, charge, size, size // 60 if is_slow else size // 2)
            while not (yield from self.route(node, size)):
                yield
        finally:
            charge.release()

    def upload(self, request, charge, size, step_bytes):
        charge.awaiting = Awaiting.REST
        for start in range(0, size, step_bytes):
            yield
            charge.note_progress(min(step_bytes, size - start))
            yield from request.wait_for(charge)
        charge.awaiting = None

    def route(self, node, size):
        """Make one attempt, and return whether the write was committed."""
        target = self.views[node]
        if target == node:
            return (yield from self.commit(node))
        yield  # the network; the leader can change meanwhile
        request = Request()
        charge = self.charge(target, size, request, is_grpc=True, is_forwarded=True)
        try:
            yield from request.wait_for(charge)
            return (yield from self.commit(target))
        finally:
            charge.release()

    def commit(self, node):
        if self.random.random() < 0.5:
            yield
        return node == self.leader

    def disturb(self):
        chance = self.random
        for _ in range(chance.randrange(3)):
            is_slow = chance.random() < self.slow_share
            size = chance.choice(SIZES[2:4] if is_slow else SIZES)
            self.requests.append(self.from_client(chance.randrange(3), size, is_slow=is_slow))
        if chance.random() < 0.15:
            self.leader = chance.randrange(3)
        if self.requests and chance.random() < 0.1:
            self.requests.pop(chance.randrange(len(self.requests))).close()

    def step(self):
        self.views = [self.leader if self.random.random() < 0.5 else each for each in self.views]
        self.random.shuffle(self.requests)
        self.requests = [each for each in self.requests if next(each, "ended") is None]
        timers, self.timers = self.timers, []
        for callback in timers:
            callback()
        for budget in self.budgets:
            self.lanes_seen.update(lane for lane in Lane if budget.large.bytes_in(lane))
            for pool in budget._pools:
                assert pool.bytes_in(Lane.PARKED) <= pool.limit_bytes / 2
                assert pool.bytes_in(Lane.SLOW) <= pool.limit_bytes / 2
                assert pool.bytes_in(Lane.OVERTAKING) <= pool.limit_bytes / 4 + max(SIZES) + SMALL_BYTES

    def run(self):
        for number in range(STEPS_MAX):
            if number < BUSY_STEPS:
                self.disturb()
            elif not (self.requests or self.timers):
                return
            self.step()


def test_every_request_ends_and_every_byte_returns():
    lanes_seen = set()
    for number in range(100):
        cluster = Cluster(seed_for(f"request budget {number}"))
        cluster.run()
        assert (cluster.requests, cluster.timers) == ([], [])
        for budget in cluster.budgets:
            assert (budget.used_bytes, budget.waiting_count) == (0, 0)
            assert not any(pool.bytes_in(lane) for pool in budget._pools for lane in Lane)
            assert not any(pool._forwarded_bytes for pool in budget._pools)
        lanes_seen |= cluster.lanes_seen
    assert lanes_seen == set(Lane), "the schedules must exercise every rule"
