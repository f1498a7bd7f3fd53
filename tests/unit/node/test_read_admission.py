"""Every read in the method table passes Freshness.admit."""

import pytest
from google.protobuf import descriptor_pool, message_factory

from quorumlog.node.base.session_tokens import token_at
from quorumlog.proto import service_pb2 as pb
from quorumlog.proto.methods import Method, Streaming
from quorumlog.proto.wire.frames import Kind
from tests.support.raw_wire import RawWire

EXEMPT = {
    Method.STATUS: "describes the node, whatever its state",
    Method.DIAGNOSE: "describes the node, whatever its state",
    Method.SUM_SEGMENTS: "checks the node's own files",
    Method.INSPECT_QUEUE: "runs on the leader",
    Method.CHECK_STOP: "runs on the leader",
}
READS = [method for method in Method if method.is_read_only and method not in EXEMPT]


def request_of(method):
    described = descriptor_pool.Default().FindMethodByName(method[1:].replace("/", "."))
    request = message_factory.GetMessageClass(described.input_type)()
    for field in {"topic", "name"} & set(described.input_type.fields_by_name):
        setattr(request, field, "orders")
    if method is Method.FETCH_STREAM:
        request.add.add(topic="orders", partitions=[0], offsets=[0])
    return request


@pytest.fixture
async def node(start_node):
    node = await start_node(wire__listen="127.0.0.1:0")
    await node.create("orders")
    return node


async def outcome(node, method, request):
    """Return why a call is refused, or OK. The fast wire leaves the deadline to the node."""
    wire = await RawWire.connect(node.wire.address)
    wire.begin(1, method, request, kind=Kind.OPEN if method.is_stream else Kind.CALL, timeout_ms=5)
    if method.streaming is Streaming.BOTH:
        wire.send(Kind.MESSAGE, 1, request.SerializeToString())
    frame = await wire.read()
    await wire.close()
    return pb.Failure.FromString(frame.payload).reason if frame.kind == Kind.REFUSED else "OK"


async def test_a_raft_index_in_place_of_a_token_is_refused(node):
    methods = [method for method in Method if hasattr(request_of(method), "refused_index")]
    assert len(methods) == 4
    for method in methods:
        request = request_of(method)
        request.refused_index = 1
        assert await outcome(node, method, request) == "BAD_REQUEST", method
        request.after.append(token_at(node.raft_group.machine, 1))  # as clients of the last release do
        assert await outcome(node, method, request) != "BAD_REQUEST", method


async def test_a_token_is_honoured_at_every_consistency(node):
    ahead = token_at(node.raft_group.machine, node.engine.applied_index + 100)
    with_tokens = [method for method in Method if hasattr(request_of(method), "after")]
    assert set(READS) ^ set(with_tokens) == {Method.READ_STATE}  # it is always linearizable
    for method in with_tokens:
        request = request_of(method)
        request.after.append(ahead)
        assert await outcome(node, method, request) == "NOT_CAUGHT_UP", method
        field = request.DESCRIPTOR.fields_by_name.get("consistency")
        for level in field.enum_type.values if field else ():
            request.consistency = level.number
            assert await outcome(node, method, request) == "NOT_CAUGHT_UP", (method, level.name)


@pytest.mark.parametrize("fault", ["lacks_snapshot", "lacks_files", "is_foreign"])
async def test_a_node_without_its_state_serves_only_its_settings(node, fault):
    setattr(node.engine, fault, True)
    found = {method: await outcome(node, method, request_of(method)) for method in READS}
    assert found == dict.fromkeys(READS, "NOT_CONFIRMED") | {Method.DESCRIBE_SETTINGS: "OK"}
