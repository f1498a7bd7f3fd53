"""Nodes fill and honour the Raft index fields and SetSyncPolicy, as clients of the first release expect."""

from __future__ import annotations

import grpc
import pytest

from quorumlog.proto import entry_pb2
from quorumlog.proto import service_pb2 as pb
from quorumlog.proto.token import Token
from tests.support.local_node import TIMEOUT_S, LocalNode, batch_of, error_info

Pair = tuple[LocalNode, LocalNode]


async def test_forwarded_writes_and_their_duplicates_name_their_entry(pair: Pair) -> None:
    leader, follower = pair
    created = await follower.topics.CreateTopic(pb.CreateTopicRequest(name="orders", partitions=1))
    assert created.raft_index == leader.engine.applied_index
    opened = await follower.log.OpenProducer(pb.OpenProducerRequest())
    assert opened.raft_index == leader.engine.applied_index
    batch = batch_of("orders", producer=(opened.producer_id, opened.epoch, 0))
    first = await follower.produce(batch)
    assert first.raft_index == leader.engine.applied_index == int(Token(first.token))
    stream = follower.log.ProduceStream(timeout=TIMEOUT_S)
    await stream.write(pb.ProduceRequest(batches=[batch]))
    (again,) = (await stream.read()).results
    stream.cancel()
    assert (again.duplicate, again.raft_index) == (True, first.raft_index)
    removed = await leader.cluster.RemoveMember(pb.RemoveMemberRequest(node_id="n2"))
    assert removed.raft_index == int(Token(removed.token)) > 0


async def test_reads_name_the_applied_index(node: LocalNode) -> None:
    await node.create("orders")
    written = (await node.produce(batch_of("orders"))).raft_index
    consumed = await node.log.Consume(pb.ConsumeRequest(topic="orders", until_end=True)).read()
    indexes = {
        consumed.applied_index,
        (await node.fetch("orders", 0)).applied_index,  # the response that readers at the tail share
        (await node.log.ListOffsets(pb.ListOffsetsRequest(topic="orders"))).applied_index,
        (await node.topics.ListTopics(pb.ListTopicsRequest())).applied_index,
        (await node.topics.DescribeTopic(pb.DescribeTopicRequest(name="orders"))).raft_index,
    }
    assert indexes == {written} == {node.engine.applied_index}


@pytest.mark.parametrize("method", ["Fetch", "Consume", "ListOffsets", "DescribeTopic", "ListTopics"])
async def test_a_read_waits_for_min_raft_index(
    node: LocalNode, method: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in ("fetch", "topics"):
        monkeypatch.setattr(f"quorumlog.node.service.{module}.WAIT_S", 0.01)
    await node.create("orders")
    session = {"topic": "orders", "consistency": pb.CONSISTENCY_SESSION}
    fields = {"DescribeTopic": {"name": "orders"}, "ListTopics": {}}.get(method, session)
    request = getattr(pb, f"{method}Request")(min_raft_index=node.engine.applied_index + 1, **fields)
    call = getattr(node.log if fields is session else node.topics, method)(request, timeout=TIMEOUT_S)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await (call.read() if method == "Consume" else call)
    info = error_info(caught.value)
    assert (info.reason, info.metadata["applied_index"]) == ("NOT_CAUGHT_UP", str(node.engine.applied_index))


async def test_set_sync_policy_is_checked_and_forwarded(pair: Pair) -> None:
    leader, follower = pair
    response = await follower.cluster.SetSyncPolicy(pb.SetSyncPolicyRequest(policy=entry_pb2.SYNC_OS))
    assert response.raft_index == leader.engine.applied_index
    assert leader.engine.machine.sync_policy == entry_pb2.SYNC_OS
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await follower.cluster.SetSyncPolicy(pb.SetSyncPolicyRequest(policy=9))
    assert error_info(caught.value).reason == "BAD_REQUEST"
