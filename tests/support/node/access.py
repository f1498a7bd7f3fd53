"""A node with TLS and access control, and what each role may call."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest
from google.protobuf.descriptor import FileDescriptor
from grpc_health.v1 import health_pb2
from grpc_reflection.v1alpha import reflection_pb2

from quorumlog.client.connection.tls import Tls
from quorumlog.proto import records_pb2, service_pb2, service_pb2_grpc
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest
from quorumlog.proto.records_pb2_grpc import RecordsStub
from tests.support.certificates import TestAuthority
from tests.support.local_node import TIMEOUT_S, LocalNode, batch_of
from tests.support.node.fetch_stream import PartitionFailed, PartitionStream
from tests.support.node.fixtures import StartNode

# The roles that may call each method. The tests fail for a method that is not here or has no permission.
EVERYBODY = frozenset(
    ("producer", "consumer", "admin", "narrow-admin", "redactor", "monitor", "stranger", "node")
)
TABLE = """
[[grant]]
clients = ["producer"]
roles = ["produce"]
[[grant]]
clients = ["consumer"]
roles = ["consume"]
[[grant]]
clients = ["admin"]
roles = ["admin"]
[[grant]]
clients = ["narrow-admin"]
roles = ["admin"]
topics = ["own-*"]
[[grant]]
clients = ["redactor"]
roles = ["redact"]
[[grant]]
clients = ["monitor"]
roles = ["describe"]
"""
TOPICS = """
[[grant]]
clients = ["admin"]
roles = ["admin", "produce", "consume"]
[[grant]]
clients = ["shop"]
roles = ["produce"]
topics = ["orders", "own-*"]
producers = ["shop-*"]
[[grant]]
clients = ["shop"]
roles = ["consume", "admin", "redact"]
topics = ["own-*"]
groups = ["shop-*"]
"""
ROLES = EVERYBODY - {"stranger", "node"}
MATRIX = {
    "/quorumlog.v1.Records/Produce": {"producer"},
    "/quorumlog.v1.Records/ProduceStream": {"producer"},
    "/quorumlog.v1.Records/Consume": {"consumer"},
    "/quorumlog.v1.Records/ConsumeStream": {"consumer"},
    "/quorumlog.v1.Log/Produce": {"producer"},
    "/quorumlog.v1.Log/ProduceStream": {"producer"},
    "/quorumlog.v1.Log/Transact": {"producer"},
    "/quorumlog.v1.Log/OpenProducer": {"producer"},
    "/quorumlog.v1.Log/Fetch": {"consumer"},
    "/quorumlog.v1.Log/FetchStream": {"consumer"},
    "/quorumlog.v1.Log/ListOffsets": {"consumer", "monitor"},
    # The narrow one may for some topics: the service asks.
    "/quorumlog.v1.Topics/CreateTopic": {"admin", "narrow-admin"},
    "/quorumlog.v1.Topics/ConfigureTopic": {"admin", "narrow-admin"},
    "/quorumlog.v1.Topics/AddPartitions": {"admin", "narrow-admin"},
    "/quorumlog.v1.Topics/TrimTopic": {"admin", "narrow-admin"},
    "/quorumlog.v1.Topics/Redact": {"redactor"},
    "/quorumlog.v1.Topics/DeleteTopic": {"admin", "narrow-admin"},
    "/quorumlog.v1.Topics/DescribeTopic": ROLES,
    "/quorumlog.v1.Topics/MeasureTopic": ROLES,
    "/quorumlog.v1.Topics/ListTopics": ROLES,
    "/quorumlog.v1.Groups/Join": {"consumer"},
    "/quorumlog.v1.Groups/CommitOffsets": {"consumer"},
    "/quorumlog.v1.Groups/SeekGroup": {"consumer", "admin", "narrow-admin"},
    "/quorumlog.v1.Groups/ConfigureGroup": {"admin", "narrow-admin"},
    "/quorumlog.v1.Groups/DeleteGroup": {"admin", "narrow-admin"},
    "/quorumlog.v1.Groups/DescribeGroup": {"consumer", "monitor", "admin", "narrow-admin"},
    "/quorumlog.v1.Groups/ListGroups": {"consumer", "monitor", "admin", "narrow-admin"},
    "/quorumlog.v1.Groups/InspectQueue": {"consumer", "admin", "narrow-admin"},
    "/quorumlog.v1.Groups/CancelJob": {"producer", "admin", "narrow-admin"},
    "/quorumlog.v1.Groups/Redrive": {"admin", "narrow-admin"},
    "/quorumlog.v1.Groups/OpenDelays": {"producer", "admin", "narrow-admin"},
    "/quorumlog.v1.Cluster/Status": ROLES | {"node"},
    "/quorumlog.v1.Cluster/Diagnose": {"admin"},
    "/quorumlog.v1.Cluster/ChangeAccess": {"admin"},
    "/quorumlog.v1.Cluster/DescribeAccess": {"admin"},
    "/quorumlog.v1.Cluster/CheckAccess": EVERYBODY - {"node"},
    "/quorumlog.v1.Cluster/SetSetting": {"admin"},
    "/quorumlog.v1.Cluster/SetQuota": {"admin"},
    "/quorumlog.v1.Cluster/ListQuotas": {"admin"},
    "/quorumlog.v1.Cluster/DescribeSettings": {"admin"},
    "/quorumlog.v1.Cluster/AddMember": {"admin"},
    "/quorumlog.v1.Cluster/SetMemberAddress": {"admin"},
    "/quorumlog.v1.Cluster/RemoveMember": {"admin"},
    "/quorumlog.v1.Cluster/TransferLeadership": {"admin"},
    "/quorumlog.v1.Cluster/UseKey": {"admin"},
    "/quorumlog.v1.Cluster/CheckStop": {"admin"},
    "/quorumlog.v1.Cluster/Upgrade": {"admin"},
    "/quorumlog.v1.Cluster/DescribeTiering": {"admin"},
    "/quorumlog.v1.Cluster/ChangeTiering": {"admin"},
    "/quorumlog.v1.Cluster/ListProducers": {"admin"},
    "/quorumlog.v1.Cluster/ForgetProducer": {"admin"},
    "/quorumlog.v1.Cluster/SumSegments": {"admin"},
    "/quorumlog.v1.Cluster/ReadState": {"admin"},
    "/grpc.health.v1.Health/Check": EVERYBODY,
    "/grpc.health.v1.Health/Watch": EVERYBODY,
    "/grpc.health.v1.Health/List": EVERYBODY,
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": ROLES,
}


def methods(file: FileDescriptor) -> Iterator[tuple[str, Any]]:
    for service in file.services_by_name.values():
        for method in service.methods:
            yield f"/{service.full_name}/{method.name}", method


METHODS = {
    name: method
    for file in (
        records_pb2.DESCRIPTOR,
        service_pb2.DESCRIPTOR,
        health_pb2.DESCRIPTOR,
        reflection_pb2.DESCRIPTOR,
    )
    for name, method in methods(file)
}


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> TestAuthority:
    return TestAuthority(tmp_path_factory.mktemp("authority"))


def shown_by(authority: TestAuthority, who: str) -> Tls:
    if who != "node":
        return authority.client(who)
    node = authority.node("n1")
    return Tls(node.authority, node.certificate, node.key)


def tls_settings(authority: TestAuthority, node_id: str, **more: str) -> dict[str, str]:
    files = authority.node(node_id)
    return {
        "tls__certificate": str(files.certificate),
        "tls__key": str(files.key),
        "tls__authority": str(files.authority),
        **more,
    }


@pytest.fixture
async def guarded(
    start_node: StartNode, authority: TestAuthority, tmp_path: Path
) -> tuple[LocalNode, LocalNode]:
    """A leader and a follower that ask for grants; their stubs show the administrator."""
    file = tmp_path / "grants.toml"
    file.write_text(TOPICS)
    admin = authority.client("admin")
    nodes = []
    for node_id in ("n1", "n2"):
        settings = tls_settings(authority, node_id, authorization__grants=str(file))
        nodes.append(await start_node(node_id, leads=node_id == "n1", tls=admin, **settings))
    leader, follower = nodes
    follower.follow(leader)
    for topic in ("orders", "own-a", "secret"):
        await leader.create(topic)
        await leader.produce(batch_of(topic))
    return leader, follower


class Shop:
    """The client called shop at one node."""

    def __init__(self, node: LocalNode, authority: TestAuthority) -> None:
        channel = node.channel_as(authority.client("shop"))
        self.records = RecordsStub(channel)
        self.log = service_pb2_grpc.LogStub(channel)
        self.topics = service_pb2_grpc.TopicsStub(channel)
        self.groups = service_pb2_grpc.GroupsStub(channel)
        self.cluster = service_pb2_grpc.ClusterStub(channel)

    def calls(self, topic: str) -> dict[str, Callable[[], Any]]:
        """Each method that names a topic, called with this one."""
        pb = service_pb2
        query = pb.OffsetQuery(latest=True)
        return {
            "Produce": lambda: self.log.Produce(
                pb.ProduceRequest(batches=[batch_of(topic)]), timeout=TIMEOUT_S
            ),
            "Transact": lambda: self.transact(topic),
            "Fetch": lambda: self.log.Fetch(pb.FetchRequest(topic=topic), timeout=TIMEOUT_S),
            "Consume": lambda: self.records.Consume(
                ConsumeRecordsRequest(topic=topic, offset=0), timeout=TIMEOUT_S
            ),
            "FetchStream": lambda: PartitionStream(self.log, topic, end=1).read(),
            "ListOffsets": lambda: self.log.ListOffsets(
                pb.ListOffsetsRequest(topic=topic, queries=[query]), timeout=TIMEOUT_S
            ),
            "CommitOffsets": lambda: self.groups.CommitOffsets(
                pb.CommitOffsetsRequest(group="shop-1", offsets=[pb.GroupOffset(topic=topic)]),
                timeout=TIMEOUT_S,
            ),
            "SeekGroup": lambda: self.groups.SeekGroup(
                pb.SeekGroupRequest(group="shop-1", offsets=[pb.GroupOffset(topic=topic)]), timeout=TIMEOUT_S
            ),
            "Join": lambda: self.join(topic),
            "DescribeTopic": lambda: self.topics.DescribeTopic(
                pb.DescribeTopicRequest(name=topic), timeout=TIMEOUT_S
            ),
            "MeasureTopic": lambda: self.topics.MeasureTopic(
                pb.MeasureTopicRequest(name=topic), timeout=TIMEOUT_S
            ),
            "CreateTopic": lambda: self.topics.CreateTopic(
                pb.CreateTopicRequest(name=topic + "2", partitions=1), timeout=TIMEOUT_S
            ),
            "ConfigureTopic": lambda: self.topics.ConfigureTopic(
                pb.ConfigureTopicRequest(name=topic), timeout=TIMEOUT_S
            ),
            "AddPartitions": lambda: self.topics.AddPartitions(
                pb.AddPartitionsRequest(name=topic, partitions=1), timeout=TIMEOUT_S
            ),
            "TrimTopic": lambda: self.topics.TrimTopic(pb.TrimTopicRequest(name=topic), timeout=TIMEOUT_S),
            "Redact": lambda: self.topics.Redact(
                pb.RedactRequest(name=topic, records=[pb.PartitionOffset()]), timeout=TIMEOUT_S
            ),
            "DeleteTopic": lambda: self.topics.DeleteTopic(
                pb.DeleteTopicRequest(name=topic), timeout=TIMEOUT_S
            ),
        }

    async def transact(self, topic: str) -> service_pb2.TransactResponse:
        """Append to this topic in a transaction, by a new producer."""
        opened = await self.log.OpenProducer(service_pb2.OpenProducerRequest(), timeout=TIMEOUT_S)
        batch = batch_of(topic)
        batch.header.producer_id, batch.header.producer_epoch = opened.producer_id, opened.epoch
        request = service_pb2.TransactRequest(
            producer_id=opened.producer_id, epoch=opened.epoch, number=1, batches=[batch]
        )
        return await self.log.Transact(request, timeout=TIMEOUT_S)

    async def join(self, topic: str, group: str = "shop-1") -> None:
        """Be a member of a group for a moment."""
        pb = service_pb2
        member = self.groups.Join(timeout=TIMEOUT_S)
        join = pb.MemberJoin(group=group, uuid=bytes(16), topics=[topic], lease_ms=5_000)
        await member.write(pb.MemberMessage(join=join))
        assert (await member.read()).HasField("welcome")
        await member.write(pb.MemberMessage(leave=pb.MemberLeave()))
        await member.done_writing()
        while await member.read() is not grpc.aio.EOF:
            pass

    async def denied_on(self, topic: str) -> set[str]:
        """Which of them are denied; the others must succeed."""
        denied = set()
        for name, call in self.calls(topic).items():
            try:
                await call()
            except grpc.aio.AioRpcError as error:
                if error.code() is not grpc.StatusCode.PERMISSION_DENIED:
                    raise
                denied.add(name)
            except PartitionFailed as failed:
                if failed.reason != "PERMISSION_DENIED":
                    raise
                denied.add(name)
        return denied
