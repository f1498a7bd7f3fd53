"""Traces over clients and nodes, as a collector gets them over OTLP."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor

from quorumlog.client import AsyncClient, Client, Record, Results, traced
from tests.support.nodes import NodeCluster
from tests.support.otlp import TraceReceiver, receiving
from tests.support.reports import SHOWN_ON_FAILURE
from tests.support.waiting import eventually


@pytest.fixture(scope="module")
def receiver() -> Iterator[TraceReceiver]:
    with receiving() as started:
        yield started


@pytest.fixture(scope="module")
def running(receiver: TraceReceiver, tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeCluster]:
    """Three nodes that send their spans to the receiver."""
    with NodeCluster(tmp_path_factory.mktemp("nodes")) as cluster:
        for node in cluster:
            node.environment = receiver.environment
        cluster.start()
        cluster.wait_for_leader()
        with Client(cluster.bootstrap_servers) as client:
            for topic in ("orders", "invoices"):
                client.create_topic(topic)
        yield cluster


@pytest.fixture
def cluster(running: NodeCluster, request: pytest.FixtureRequest) -> NodeCluster:
    request.node.stash[SHOWN_ON_FAILURE] = [running]
    running.wait_for_leader()
    return running


@pytest.fixture
def provider(receiver: TraceReceiver, monkeypatch: pytest.MonkeyPatch) -> Iterator[TracerProvider]:
    """This program's, as it would set it: it sends its spans to the same receiver."""
    receiver.spans.clear()
    made = TracerProvider(resource=Resource({"service.instance.id": "shop"}), shutdown_on_exit=False)
    exporter = OTLPSpanExporter(endpoint=f"http://{receiver.address}")
    made.add_span_processor(BatchSpanProcessor(exporter, schedule_delay_millis=100))
    monkeypatch.setattr(trace, "get_tracer_provider", lambda: made)
    yield made
    made.shutdown()


def stages(tree: dict[str, Any], leader: str) -> None:
    """Check what is below an append: the leader's own disk, and at least one other node's."""
    names = {name.removesuffix(f" @{leader}") for name in tree}
    assert {"queue", "sync", "apply"} < names
    others = {f"replicate {name}" for name in ("n1", "n2", "n3") if name != leader}
    assert names - {"queue", "sync", "apply"} <= others


def whole(receiver: TraceReceiver, root: str, *last: str) -> dict[str, Any]:
    """Return the tree below a span once it has these names: each process sends its spans in its own time."""
    found = receiver.wait_for(root)

    def complete() -> dict[str, Any] | None:
        tree = receiver.tree(found)
        return tree if all(name in str(tree) for name in last) else None

    return eventually(complete, f"{root} with {last}")


@pytest.mark.long
async def test_a_record_that_is_sent_to_a_follower(
    cluster: NodeCluster, receiver: TraceReceiver, provider: TracerProvider
) -> None:
    leader, follower = cluster.wait_for_leader(), cluster.followers()[0]
    async with (
        AsyncClient(cluster[follower].client_address, route="any") as client,
        client.producer() as producer,
    ):
        with provider.get_tracer("shop").start_as_current_span("checkout"):
            await producer.send("orders", b"1")
    tree = whole(receiver, "checkout", "forward", "apply")
    below = tree["send orders @shop"][f"forward @{follower}"]
    assert tree == {"send orders @shop": {f"forward @{follower}": below}}
    assert below.keys() == {f"append orders @{leader}"}
    stages(below[f"append orders @{leader}"], leader)
    appended = receiver.named("append orders")[0]
    assert appended.attributes["messaging.destination.name"] == "orders"
    assert appended.attributes["quorumlog.raft_index"] > 0
    for stage in receiver.children(appended):
        assert appended.span.start_time_unix_nano <= stage.span.start_time_unix_nano
        assert stage.span.end_time_unix_nano <= appended.span.end_time_unix_nano


async def test_a_member_of_a_group_that_processes(
    cluster: NodeCluster, receiver: TraceReceiver, provider: TracerProvider
) -> None:
    leader = cluster.wait_for_leader()

    async def handle(record: Record, results: Results) -> None:
        if record.value == b"the one":
            results.send("invoices", record.value)

    async with AsyncClient(cluster.bootstrap_servers) as client:
        async with client.producer() as producer:
            with provider.get_tracer("shop").start_as_current_span("checkout"):
                await producer.send("orders", b"the one")
        await client.process("orders", group="billing", handler=handle, idle_ms=1_000)
        async with client.consumer("invoices", group="print", commit="manual") as consumer:
            with traced(await consumer.getone(), "print"):
                await consumer.commit()
    tree = whole(receiver, "checkout", "process invoices", f"append invoices @{leader}")
    assert tree.keys() == {"send orders @shop", "process orders @shop"}
    transaction = tree["process orders @shop"]["transact invoices @shop"]
    stages(transaction[f"append invoices @{leader}"], leader)
    assert tree["process orders @shop"]["process invoices @shop"] == {"commit invoices @shop": {}}
    (processed,) = [
        each for each in receiver.children(receiver.named("checkout")[0]) if "process" in each.name
    ]
    assert processed.attributes["messaging.consumer.group.name"] == "billing"
    assert [link.span_id for link in processed.span.links] == [processed.span.parent_span_id]


async def test_a_transaction(cluster: NodeCluster, receiver: TraceReceiver, provider: TracerProvider) -> None:
    leader = cluster.wait_for_leader()
    async with AsyncClient(cluster.bootstrap_servers) as client:
        with provider.get_tracer("shop").start_as_current_span("checkout"):
            async with client.transaction() as transaction:
                transaction.send("orders", b"1")
                transaction.send("invoices", b"2")
    tree = whole(receiver, "checkout", "apply")
    assert tree.keys() == {"transact @shop"}
    assert tree["transact @shop"].keys() == {f"append @{leader}"}
    stages(tree["transact @shop"][f"append @{leader}"], leader)


async def test_a_leader_that_falls_silent(
    cluster: NodeCluster, receiver: TraceReceiver, provider: TracerProvider
) -> None:
    old = cluster.wait_for_leader()
    async with AsyncClient(cluster.bootstrap_servers) as client, client.producer() as producer:
        await producer.send("orders", b"before")
        cluster[old].pause()
        try:
            with provider.get_tracer("shop").start_as_current_span("checkout"):
                await producer.send("orders", b"1")
        finally:
            cluster[old].resume()
    new = cluster.wait_for_leader()
    tree = whole(receiver, "checkout", "apply")
    assert tree.keys() == {"send orders @shop"}  # one, however often it was tried
    stages(tree["send orders @shop"][f"append orders @{new}"], new)
    (sent,) = receiver.children(receiver.named("checkout")[0])
    assert "repeat" in sent.events
    assert not sent.failed
