"""Refusals on the external ports name no address of the cluster's own network."""

from contextlib import asynccontextmanager

import grpc
import pytest
from google.protobuf import descriptor_pool

from quorumlog.local.addresses import free_ports
from quorumlog.node.requests.external import RESPONSES_WITH_FAILURES
from quorumlog.proto import service_pb2 as pb
from quorumlog.proto.methods import Method
from quorumlog.proto.wire.frames import Kind
from quorumlog.raft.base.errors import NotLeader
from tests.support.local_node import batch_of, error_info
from tests.support.raw_wire import RawWire

INTERNAL = "n3.internal.test:9650"
EXTERNAL = "n3.external.test:19650"


async def start_with_external_ports(start_node, node_id, **settings):
    for kind, port in zip(("client", "wire"), free_ports(2), strict=True):
        settings[f"{kind}__external"] = settings[f"{kind}__external_listen"] = f"127.0.0.1:{port}"
    node = await start_node(node_id, wire__listen="127.0.0.1:0", **settings)
    node.engine.listeners_of = lambda node_id: {"external": EXTERNAL} if node_id == "n3" else {}
    return node


@asynccontextmanager
async def over_grpc(node, method, request):
    """Send a call's first request. Yield the functions that read a response and send another request."""
    async with grpc.aio.insecure_channel(str(node.config.external_client.listen)) as channel:
        call = channel.stream_stream(method)()
        await call.write(request.SerializeToString())
        if not method.is_stream:
            await call.done_writing()
        yield call.read, call.write


@asynccontextmanager
async def over_wire(node, method, request):
    async def read():
        frame = await wire.read()
        return await read() if frame.kind == Kind.ACCEPTED else frame.payload

    async def write(raw):
        wire.send(Kind.MESSAGE, 1, raw)

    wire = await RawWire.connect(str(node.config.external_wire.listen))
    try:
        if method.is_stream:
            wire.begin(1, method, type(request)(), kind=Kind.OPEN)
            await write(request.SerializeToString())
        else:
            wire.begin(1, method, request)
        yield read, write
    finally:
        await wire.close()


@pytest.mark.parametrize("calling", [over_grpc, over_wire])
@pytest.mark.parametrize("is_relayed", [False, True])
async def test_failures_inside_responses_have_the_external_address(start_node, calling, is_relayed):
    node = leader = await start_with_external_ports(start_node, "n1")
    if is_relayed:
        node = await start_with_external_ports(start_node, "n2", leads=False)
        node.follow(leader)
    await leader.create("orders")
    request = pb.ProduceRequest(batches=[batch_of("orders")] * 2)

    def refuse_next_proposal():
        leader.engine.failures.append(NotLeader("n3", INTERNAL, 2))

    refuse_next_proposal()
    assert (await node.log.Produce(request)).results[0].failure.metadata["leader_address"] == INTERNAL

    for method in Method.PRODUCE, Method.PRODUCE_STREAM:
        refuse_next_proposal()
        async with calling(node, method, request) as (read, _):
            refused, stored = pb.ProduceResponse.FromString(await read()).results
        assert refused.failure.metadata["leader_address"] == EXTERNAL
        assert not stored.HasField("failure")

    join = pb.MemberMessage(join={"group": "g", "topics": ["orders"], "uuid": b"u" * 16, "lease_ms": 60_000})
    async with calling(node, Method.JOIN_GROUP, join) as (read, write):
        given = await next_message(read, "give")
        refuse_next_proposal()
        await write(pb.MemberMessage(commit={"number": 1, "offsets": given.partitions}).SerializeToString())
        assert (await next_message(read, "committed")).failure.metadata["leader_address"] == EXTERNAL


async def next_message(read, kind):
    message = pb.GroupMessage.FromString(await read())
    return getattr(message, kind) if message.HasField(kind) else await next_message(read, kind)


async def test_the_message_about_an_unreachable_leader_has_no_address(start_node):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    follower = await start_node("n2", leads=False, limits__produce_timeout="100ms")
    follower.engine.follow("n1", address)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await follower.produce(batch_of("orders"))
    assert error_info(caught.value).reason == "NO_LEADER"
    assert address not in caught.value.details()


def test_every_response_that_can_hold_a_failure_is_rewritten():
    def has_failure(message):
        inner = [field.message_type for field in message.fields if field.message_type]
        return message is pb.Failure.DESCRIPTOR or any(map(has_failure, inner))

    pool = descriptor_pool.Default()
    responses = {each: pool.FindMethodByName(each[1:].replace("/", ".")).output_type for each in Method}
    expected = {method: response for method, response in responses.items() if has_failure(response)}
    assert {method: kind.DESCRIPTOR for method, kind in RESPONSES_WITH_FAILURES.items()} == expected
