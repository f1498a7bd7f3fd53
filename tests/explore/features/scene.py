"""Scene: a simulated cluster with faults, and clients whose calls must end by their timeouts."""

import asyncio
import inspect
import tempfile
import time
import warnings
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from random import Random

from quorumlog.client import AsyncClient
from tests.explore.model.machine import MEMORY
from tests.support.simulated.cluster import SimulatedCluster

# Few heartbeats make virtual time cheap, and short segments give the cleaner work.
SETTINGS = {"raft.heartbeat": "0.2s", "log.segment_entries": 40, "log.segment_bytes": "64KiB"}
SETTINGS |= {"raft.election_timeout_min": "0.5s", "raft.election_timeout_max": "1s"}
FAULTS = (
    *("kill", "power loss", "stop", "pause", "isolate", "one-way cut", "transfer", "slow disk"),
    *("lost responses", "reset connections", "outage"),
)
OUTAGE_S = 6  # the longest fault
_SLACK_S = 0.1  # that a call may take beyond its timeout


class Scene:
    """`healed_s` is when the last fault ended, or infinite during one."""

    def __init__(self, cluster, random, directory):
        self.cluster, self.directory = cluster, directory
        self.numbers = count()  # for the names of copies
        self.healed_s = -float("inf")
        self._random = Random(random.random())
        self._clients = []

    def client(self, **timeouts):
        self._clients.append(client := AsyncClient(self.cluster.servers, **timeouts))
        return Punctual(client)

    def abandon_clients(self):
        """A run that finds a fault leaves its clients open. Their warnings must not fail a later test."""
        with warnings.catch_warnings(action="ignore"):
            for client in self._clients:
                for each in (client, *client._connection.producers):
                    each.__del__()

    async def fault(self, name=None):
        """Inject one fault, mostly into the leader, and heal it."""
        cluster, random = self.cluster, self._random
        node_id = await cluster.leader() if random.random() < 0.7 else random.choice(cluster.node_ids)
        name, seconds = name or random.choice(FAULTS), random.choice([0.05, 0.5, 2])
        self.healed_s = float("inf")
        match name:
            case "kill" | "power loss":
                cluster.kill(node_id, power_loss=name == "power loss")
            case "stop" | "pause" | "isolate":
                getattr(cluster, name)(node_id)
            case "one-way cut":
                cluster.block_link(random.choice(sorted(set(cluster.node_ids) - {node_id})), node_id)
            case "transfer":
                with cluster.spared():
                    client = self.client()
                async with client:
                    await client.transfer_leadership()
            case "slow disk":
                cluster.slow_disk(node_id, seconds / 4)
            case "lost responses":
                cluster.lose_responses(node_id)
            case "reset connections":
                cluster.cut_clients(reset=True)
            case "outage":
                for each in cluster.node_ids:
                    cluster.kill(each, power_loss=True)
                seconds = random.choice([0.1, OUTAGE_S])
            case "cut off":
                cluster.cut_clients()
                seconds = OUTAGE_S
        await asyncio.sleep(seconds)
        cluster.heal()
        cluster.resume(node_id)
        cluster.repair_disk(node_id)
        cluster.start()
        await cluster.caught_up()
        self.healed_s = time.monotonic()

    def depose_leader_soon(self):
        """Have the leader step down within the round trip of a call that begins now."""
        for node in map(self.cluster.node, self.cluster.node_ids):
            if node.running and (consensus := node.consensus).is_leader:
                step_down = consensus.replica.engine.step_down
                node.loop.call_later(self._random.uniform(0, 0.008), consensus._on_event, step_down)
                self.healed_s = max(self.healed_s, time.monotonic() + 2)

    async def beside_a_fault(self, work):
        """Await some work. Half of the time, a fault begins while it runs, and ends before this returns."""

        async def fault():
            await asyncio.sleep(self._random.choice([0.003, 0.02, 0.3, 2]) * self._random.random())
            await self.fault()

        faulting = self.cluster.begin(fault()) if self._random.random() < 0.5 else None
        result = await work
        while faulting is not None and not faulting.done():  # noqa: ASYNC110 - it has another loop
            await asyncio.sleep(0.05)
        if faulting is not None:
            faulting.result()
        return result


class Punctual:
    """An AsyncClient that raises AssertionError if one of its calls outlasts its timeout."""

    def __init__(self, client):
        self.unchecked = client

    async def __aenter__(self):
        await self.connect()
        return self

    async def __aexit__(self, *error):
        await self.unchecked.__aexit__(*error)

    def __getattr__(self, name):
        found, options = getattr(self.unchecked, name), self.unchecked._connection.options
        if not inspect.iscoroutinefunction(found):
            return found
        limit_s = getattr(options, f"{name}_timeout_ms", options.request_timeout_ms) / 1000

        async def call(*arguments, **named):
            try:
                async with asyncio.timeout(limit_s + _SLACK_S) as scope:
                    return await found(*arguments, **named)
            except TimeoutError:
                assert not scope.expired(), f"{name}() has outlasted its timeout of {limit_s:g} s"
                raise

        return call


@contextmanager
def scene_of(random, **options):
    with (
        tempfile.TemporaryDirectory(prefix="quorumlog-features-", dir=MEMORY) as directory,
        SimulatedCluster(seed=random.randrange(2**32), settings=SETTINGS, **options) as cluster,
    ):
        scene = Scene(cluster, random, Path(directory))
        try:
            yield scene
        finally:
            scene.abandon_clients()
