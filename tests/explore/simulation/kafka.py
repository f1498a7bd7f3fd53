"""Kafka transactions and groups in random runs: the real listener, with the clients and checkers of chaos."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Final

from quorumlog.node.config.node_config import Endpoint, KafkaConfig
from quorumlog.node.config.parse import Address
from quorumlog.node.kafka.connection import KafkaConnection
from quorumlog.node.kafka.listener import KafkaListener
from quorumlog.node.requests.response_budget import ResponseBudget
from tests.explore.chaos import transaction_checker
from tests.explore.chaos.history import History
from tests.explore.chaos.incremental_clients import IncrementalGroup
from tests.explore.chaos.transactional_clients import Clients, create_topics
from tests.explore.simulation.program import Program

if TYPE_CHECKING:
    from tests.explore.simulation.cluster import Cluster

FIRST_SEED: Final = 40_000_000  # with a named mix, lower seeds keep their meaning: tests name many of them
_IDS: Final = "tx-a", "tx-b"
_SESSION_S: Final = 9.0
_END_TXN: Final = (26).to_bytes(2)


def has_kafka(seed: int, named_mix: str | None) -> bool:
    return seed >= FIRST_SEED or (named_mix is None and seed % 5 == 1)


class KafkaClients:
    """The Kafka clients of a simulated run. Create it before the nodes start."""

    def __init__(self, cluster: Cluster) -> None:
        cluster.make_listener = _listener
        self._cluster = cluster
        self._program = program = Program(cluster, "kafka")
        self._history = History()
        self._clients = Clients(lambda: cluster.names, self._dial, program.random, self._note)
        self.counts = self._clients.counts
        self.group = IncrementalGroup(self._clients, program.random, _SESSION_S / 2)
        self._created = program.loop.spawn(create_topics(program.client))
        self._task = program.loop.spawn(self._work())

    def _note(self, event) -> None:
        self._history.add(event)
        if self._cluster.is_traced:
            self._cluster.tell(f"kafka: {event}")

    async def _dial(self, name: str):
        return dial(self._cluster.nodes[name])

    async def _work(self) -> None:
        clients, client = self._clients, self._program.client
        await asyncio.shield(self._created)
        places = clients.dice.sample(transaction_checker.PLACES, 2)
        await asyncio.gather(
            *(clients.produce(name, clients.dice.choice((0.5, 2.0))) for name in _IDS),
            *(clients.follow_natively(client, place) for place in places),
            clients.follow_kafka(0.3),
            self._run_group(),
        )

    async def _run_group(self) -> None:
        await self.group.create_topic(self._program.client)
        await asyncio.gather(*map(self.group.work, (None, None, "static")))

    async def _audit(self, members: list[str]) -> None:
        await self._clients.audit(self._program.client, _IDS, members)
        await self.group.create_topic(self._program.client)
        await self.group.audit()

    def finish(self) -> None:
        """End all clients at once. Their transactions stay open."""
        self._program.loop.call_soon(self._task.cancel)

    def audit(self, within_s: float) -> None:
        """Read all replicas, and check the history. Raises Violation."""
        cluster, history = self._cluster, self._history
        cluster.run_until(self._created.done, within_s)
        members = [node.name for node in cluster.members()]
        task = self._program.loop.spawn(self._audit(members))
        until_s = cluster.events.now + within_s
        cluster.run_until(lambda: task.done() or cluster.events.now > until_s, 2 * within_s)
        for kind, text in transaction_checker.check(history.transactions, history.committed_reads):
            cluster.history.fail(f"Kafka transactions: {kind}: {text}")
        for problem in self.group.problems:
            cluster.history.fail(f"Kafka group: {problem}")
        self.counts.update({f"group-{name}": count for name, count in self.group.counts.items()})
        if not task.done():
            cluster.history.fail("Kafka: a consumer does not reach the end, or does not get all partitions")
        cluster.run(0.0)


def dial(node):
    """Return the streams of a new connection to a node's Kafka listener."""
    socket = _Socket(node.cluster, node)
    return socket.reader, socket


def _listener(config, raft_group, services, statuses) -> KafkaListener:
    address = Address(raft_group.consensus.node_id, 9092)
    kafka = KafkaConfig(
        (Endpoint(address, address),),
        "",
        auto_create_topics=False,
        default_partitions=1,
        group_session_timeout_s=_SESSION_S,
    )
    config = SimpleNamespace(**vars(config) | {"kafka": kafka, "data": Path()})
    budget = ResponseBudget(config.limits.write_timeout_s, lambda peer: None, raft_group.sizes.responses)
    return KafkaListener(config, raft_group, services, budget, None, None, statuses.unready_peers)


class _Socket:
    """The client's end of a connection to a Kafka listener. `Calls` breaks it like an open call."""

    def __init__(self, cluster: Cluster, node) -> None:
        if not node.running and node.powered:
            raise ConnectionRefusedError
        self.reader = asyncio.StreamReader()
        self._cluster, self._node = cluster, node
        self._client_loop, self._node_loop = asyncio.get_running_loop(), node.loop
        self._arrivals = {self._client_loop: 0.0, self._node_loop: 0.0}
        self._is_severed, self._is_closed = not node.running, False
        self._carry(self._node_loop, self._accept)

    def _carry(self, loop, step, *arguments) -> None:
        calls, name = self._cluster.calls, self._node.name
        if name in calls.cut or (loop is self._client_loop and name in calls.muted):
            self.sever()
        if not self._is_severed:
            arrival = self._arrivals[loop] = max(self._arrivals[loop], loop.time() + calls.delay())
            self._cluster.events.at(arrival, loop, step, *arguments)

    def write(self, data: bytes) -> None:
        self._carry(self._node_loop, self._arrive, data)

    def close(self) -> None:
        self._carry(self._node_loop, self._hang_up)

    def sever(self) -> None:
        self._is_severed = True

    def broken(self) -> None:
        self._carry(self._client_loop, self.reader.feed_eof)
        self.sever()

    # The node's end.

    def _accept(self) -> None:
        self._cluster.calls.open_at(self._node).append(self)
        self._connection = KafkaConnection(self._node.process.kafka, 0)
        transport = SimpleNamespace(
            get_extra_info={"peername": ("client", 0)}.get,
            is_closing=lambda: self._is_closed,
            write=self._respond,
            writelines=lambda pieces: self._respond(b"".join(pieces)),
            close=self._hang_up,
            abort=self._hang_up,
        )
        self._connection.connection_made(transport)

    def _arrive(self, data: bytes) -> None:
        if not self._is_closed:
            self._connection.data_received(data)
            if data[4:6] == _END_TXN and self._node is self._cluster.leader and self._cluster.on_end_txn:
                self._cluster.on_end_txn.pop()(self._node)

    def _respond(self, data: bytes) -> None:
        self._carry(self._client_loop, self.reader.feed_data, data)

    def _hang_up(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            if self in (calls := self._cluster.calls.open_at(self._node)):
                calls.remove(self)
            self.broken()
            self._node_loop.call_soon(self._connection.connection_lost, None)
