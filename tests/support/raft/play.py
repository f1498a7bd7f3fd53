"""A simulated cluster with clients, driven step by step."""

from __future__ import annotations

from google.protobuf.message import Message

from quorumlog.client.base.errors import QuorumlogError
from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from quorumlog.proto import service_pb2
from quorumlog.storage.log import LogOptions
from tests.explore.simulation.clients import ATTEMPT_TIMEOUT_S, Client, Producer
from tests.explore.simulation.cluster import Cluster
from tests.explore.simulation.node import Node
from tests.explore.simulation.run import TOPIC, Audit
from tests.support.tokens import token_of

SMALL = LogOptions(segment_bytes=64 << 10, segment_entries=20, reserve_bytes=64 << 10)


class Play:
    """A cluster with a topic, and a producer that sends on request."""

    def __init__(
        self,
        seed: int = 1,
        count: int = 3,
        retention: RetentionLimits | None = None,
        level: int = NEWEST_LEVEL,
    ) -> None:
        self.cluster = Cluster(count, seed, options=SMALL)
        for node in self.cluster.nodes.values():
            node.newest_level = level
        if retention is not None:
            self.cluster.retention = retention
        self.cluster.start()
        self.leader = self.cluster.await_leader()
        self.client = Client(self.cluster, "client")
        request = service_pb2.CreateTopicRequest(name=TOPIC, partitions=1)
        task = self.client.loop.spawn(
            self.client.call("CreateTopic", request.SerializeToString(), 5.0, write=True)
        )
        self.cluster.run_until(task.done)
        self.producer = Producer(self.cluster, "p", TOPIC, 1, rate=1e-9, size=100)

    def send(self, count: int = 1) -> None:
        """Send records, one after the other, and wait until each is acknowledged."""
        for _ in range(count):
            self.producer.send()
            self.cluster.run_until(lambda: self.producer.done)

    def fetch(self, node: Node, consistency: str, min_index: int = 0) -> service_pb2.FetchResponse | None:
        """Fetch the end of the partition from one node; None: it failed."""
        floor = self.cluster.history.floor(TOPIC, 0) if consistency == "linearizable" else 0
        request = service_pb2.FetchRequest(
            topic=TOPIC,
            consistency=f"CONSISTENCY_{consistency.upper()}",  # type: ignore[arg-type]
            after=[token_of(min_index)],
        )
        task = self.client.loop.spawn(self._ask(f"{node.name}:9650", request))
        self.cluster.run_until(task.done)
        response = task.result()
        if response is not None:
            self.cluster.history.read(
                node.name, TOPIC, 0, request.offset, response, min_index=min_index, floor=floor
            )
        return response

    async def _ask(self, address: str, request: service_pb2.FetchRequest) -> service_pb2.FetchResponse | None:
        try:
            raw, _ = await self.cluster.calls.unary(
                self.client.loop, address, "Fetch", request.SerializeToString(), ATTEMPT_TIMEOUT_S
            )
        except QuorumlogError:
            return None
        return service_pb2.FetchResponse.FromString(raw)

    def ask(self, node: Node, method: str, request: Message) -> bytes | QuorumlogError:
        """Ask one node, which is not to forward; return its answer or its error."""
        raw = request.SerializeToString()
        task = self.client.loop.spawn(self._ask_once(f"{node.name}:9650", method, raw))
        self.cluster.run_until(task.done)
        answer: bytes | QuorumlogError = task.result()
        return answer

    async def _ask_once(self, address: str, method: str, raw: bytes) -> bytes | QuorumlogError:
        try:
            answer, _ = await self.cluster.calls.unary(
                self.client.loop, address, method, raw, ATTEMPT_TIMEOUT_S
            )
        except QuorumlogError as error:
            return error
        return answer

    def others(self, node: Node) -> list[Node]:
        return [other for other in self.cluster.nodes.values() if other is not node]

    def end(self) -> None:
        """Heal, let everybody get level, and compare."""
        self.cluster.heal()
        for node in self.cluster.nodes.values():
            node.disk_delay = None
            if not node.running:
                node.start()
        self.cluster.run_until(lambda: self.cluster.leader is not None and self.cluster.converged(), 60.0)
        self.send()
        self.cluster.run_until(self.cluster.converged, 10.0)  # followers learn of the commit a moment later
        Audit(self.cluster, TOPIC).check()
