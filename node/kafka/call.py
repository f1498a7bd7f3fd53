"""The request, the connection and the node, as the handlers of Kafka requests see them."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from typing import Any, Final, Protocol, TypeAlias, TypeVar

from google.protobuf.message import Message

from quorumlog.node.config.node_config import Config, KafkaConfig
from quorumlog.node.kafka.brokers import Brokers, ClusterView
from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.node.kafka.positions import Positions
from quorumlog.node.kafka.sasl import Sasl
from quorumlog.node.kafka.time_index import TimeIndex
from quorumlog.node.machine.topics import Topic, unknown_partition
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.reader import TopicPartition
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.raft_group.reserved_topics import queue_id_of
from quorumlog.node.service.call import Caller
from quorumlog.node.service.response_budget import ResponseBudget
from quorumlog.node.service.services import Services
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason

_Response = TypeVar("_Response", bound=Message)

NOT_REQUESTED: Final = -(2**31)  # in place of authorized operations


@dataclass(slots=True)
class ListenerContext:
    """See the module."""

    config: Config
    kafka: KafkaConfig
    raft_group: RaftGroup
    services: Services
    budget: ResponseBudget
    brokers: Brokers
    time_index: TimeIndex
    altering: asyncio.Lock = field(default_factory=asyncio.Lock)  # a topic's configs


class Client(Protocol):
    """The connection of a request."""

    peer: str  # as quotas and logs name it
    host: str
    listener: int  # the position in `kafka.listen`
    sasl: Sasl
    positions: Positions
    evicted: tuple[str, float]  # the group that has last refused it as a member, and when

    def charge(self, owner: str, kind: str, size: int) -> int:
        """Charge a quota; return for how many ms the connection is not read afterwards."""

    async def reserve(self, size: int) -> None:
        """Return when the node has room for a response of this size. Raises Refusal (BUSY)."""


class IdleRequest(Protocol):
    """A request that has waited in vain. Its repeats need no parsing and no task while nothing changes."""

    response: list[bytes]

    def is_current(self, call: KafkaCall) -> bool:
        """Say whether a repeat would get the same response now."""

    def watch(self, call: KafkaCall) -> asyncio.Future[None]:
        """Wait as the request did."""


@dataclass(slots=True)
class KafkaCall:
    """See the module. It is also the Call that the services get."""

    context: ListenerContext
    client: Client
    caller: Caller
    owner: str
    version: int
    response_class: Any
    client_id: str
    began_s: float  # by the event loop's clock
    throttled_ms: int = 0
    idle: IdleRequest | None = None  # set by the handler
    may_forward: bool = True

    @property
    def view(self) -> ClusterView:
        """The brokers and the leader, with the addresses for this client."""
        return self.context.brokers.view(self.client.listener)

    def topic(self, name: str) -> Topic:
        """Return a topic that the caller has the right to. Raises Refusal."""
        self.caller.require(name)
        topic = self.context.raft_group.reader.topic(name)
        if queue_id_of(topic) is not None:  # delayed jobs have no meaning for a Kafka client
            raise Refusal(Reason.UNKNOWN_TOPIC, f"topic {name} does not exist")
        return topic

    def place(self, name: str, partition: int) -> TopicPartition:
        """Return a partition of such a topic. Raises Refusal."""
        topic = self.topic(name)
        if not 0 <= partition < len(topic.partitions):
            raise Refusal.of(unknown_partition(topic, partition))
        return TopicPartition(topic, partition)

    def visible_topics(self) -> list[Topic]:
        """Return the topics that the caller may know of, by name."""
        topics = self.context.raft_group.machine.topics.by_name()
        return [each for each in topics if self.caller.sees(each.name) and queue_id_of(each) is None]

    async def native(self, method: Method, request: Message, response: type[_Response]) -> _Response:
        """Call a service, which checks the rights, audits, and forwards to the leader."""
        call = replace(self, caller=self.caller.calling(method))
        call.caller.admit()
        raw = await self.context.services.runner.handlers[method](request.SerializeToString(), call)
        return response.FromString(raw or b"")

    def charge(self, kind: str, size: int) -> None:
        """Count against a quota. The response tells the client for how long it is throttled."""
        if self.context.raft_group.machine.quotas:
            self.throttled_ms = max(self.throttled_ms, self.client.charge(self.owner, kind, size))

    def time_left_s(self, default_s: float) -> float:
        return default_s

    def share(self) -> int:
        return self.context.budget.share()

    async def reserve(self, size: int) -> None:
        await self.client.reserve(size)


# Returns the response: its fields, or the pieces of its encoding. If it raises, the connection is closed.
Handler: TypeAlias = Callable[[KafkaCall, Fields], Awaitable[Fields | list[bytes]]]
