"""Every way of reading records applies the same grants, also to the topic of a queue's delayed jobs."""

from contextlib import suppress
from functools import partial
from itertools import product
from types import SimpleNamespace

import grpc
import pytest

from quorumlog.client import AsyncClient, PermissionDenied
from quorumlog.proto import identity, records_pb2, service_pb2
from quorumlog.proto.methods import Method, Scope
from quorumlog.proto.service_pb2_grpc import LogStub
from tests.support.hidden_jobs import create_hidden_topic, send_hidden
from tests.support.local_node import TIMEOUT_S
from tests.support.node.access import METHODS, authority, tls_settings  # noqa: F401 - a fixture
from tests.support.node.fetch_stream import PartitionFailed, PartitionStream
from tests.support.node.http_api import ENABLED, EVENTS, Raw
from tests.support.web import context_of

pytestmark = pytest.mark.slow

# A new method that reads a partition is tested here as soon as it is in the method table.
READS = [
    method
    for method in Method
    if method.is_read_only
    and method.permission.scope is Scope.TOPIC
    and identity.CONSUME in method.permission.roles
    and ("topic" in METHODS[method].input_type.fields_by_name or method is Method.FETCH_STREAM)
]
RETURN_NO_RECORDS = {Method.LIST_OFFSETS}
GRANTS = {
    "owner": {"topics": ["pay"], "groups": ["payer"]},
    "everything": {"topics": ["*"], "groups": ["*"]},
    "all-topics": {"topics": ["*"], "groups": ["own"]},
    "all-groups": {"topics": ["own", "_*"], "groups": ["*"]},
    "stranger": {"topics": ["own"], "groups": ["own"]},
}


@pytest.fixture
async def shop(start_node, authority):  # noqa: F811
    """A node with a record in `pay`, and a hidden job for it in a queue that no worker has joined."""
    tls = authority.client("ops")
    node = await start_node(tls=tls, **tls_settings(authority, "n1"), **ENABLED)
    async with AsyncClient(node.address, tls=tls) as ops:
        await ops.grant("ops", ["admin", "produce", "consume"])
        for name, grant in GRANTS.items():
            await ops.grant(name, ["consume"], **grant)
        await ops.create_topic("pay")
        record = await ops.append("pay", b"record")
        hidden = await create_hidden_topic(ops, node.raft_group, "payer")
        job = await send_hidden(ops, hidden, "pay", b"job", delay_ms=3_600_000)
        yield SimpleNamespace(node=node, authority=authority, record=record, job=job)


def call(shop, who, method, written, offset=0):
    channel = shop.node.channel_as(shop.authority.client(who))
    if method is Method.FETCH_STREAM:
        return PartitionStream(LogStub(channel), written.topic, offset, partition=written.partition)
    name = METHODS[method].input_type.name
    kind = getattr(service_pb2, name, None) or getattr(records_pb2, name)
    request = kind(topic=written.topic)
    if method not in RETURN_NO_RECORDS:
        request.partition, request.offset = written.partition, offset
    stub = channel.unary_stream(method) if method.is_stream else channel.unary_unary(method)
    return stub(request.SerializeToString(), timeout=TIMEOUT_S)


async def is_served(shop, who, method, written):
    started = call(shop, who, method, written)
    try:
        await (started.read() if method.is_stream else started)
    except grpc.aio.AioRpcError as error:
        if error.code() is not grpc.StatusCode.PERMISSION_DENIED:
            raise
        return False
    except PartitionFailed as failed:
        if failed.reason != "PERMISSION_DENIED":
            raise
        return False
    finally:
        started.cancel()
    return True


async def test_every_method_serves_the_same_callers(shop):
    assert {Method.FETCH, Method.FETCH_STREAM, Method.RECORDS_CONSUME, Method.LIST_OFFSETS} < set(READS)
    for method in READS:
        of_topic = {who for who in GRANTS if await is_served(shop, who, method, shop.record)}
        assert of_topic == {"owner", "everything", "all-topics"}, method
        of_jobs = {who for who in GRANTS if await is_served(shop, who, method, shop.job)}
        assert of_jobs == {"everything"}, method  # a hidden job may be of any topic


async def test_reads_by_offset_serve_the_same_callers(shop):
    async def readers(written):
        served = set()
        for who in GRANTS:
            async with AsyncClient(shop.node.address, tls=shop.authority.client(who)) as client:
                place, partition = (written.topic, written.offset), written.partition
                for read in (client.read, partial(client.read_many, count=9)):
                    with suppress(PermissionDenied):
                        await read(*place, partition=partition)
                        served.add((who, read == client.read))
        return served

    assert await readers(shop.record) == {*product(("owner", "everything", "all-topics"), (True, False))}
    assert await readers(shop.job) == {*product(("everything",), (True, False))}


async def test_no_http_route_serves_delayed_jobs_without_their_grants(shop):
    async def status(who, path, headers):
        context = context_of(shop.authority.node("n1").authority, shop.authority.client(who))
        async with Raw(shop.node, f"GET {path} HTTP/1.0", headers, context) as request:
            return await request.status()

    records = f"/topics/{shop.job.topic}/records"
    for route in (
        (f"/v1{records}?partition={shop.job.partition}", {}),
        (records, {}),
        (f"{records}/{shop.job.partition}/{shop.job.offset}", {}),
        (f"/topics/{shop.job.topic}/tail?partition={shop.job.partition}", {}),
    ):
        assert await status("everything", *route) == 200, route
        for who in ("all-topics", "all-groups", "stranger"):
            assert await status(who, *route) == 403, (who, route)
    assert await status("all-topics", f"/v1{records}", EVENTS) == 403
