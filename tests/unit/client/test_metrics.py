"""The metrics of clients, as the real prometheus_client and OpenTelemetry's SDK collect them."""

from __future__ import annotations

import asyncio
import re
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from prometheus_client import CollectorRegistry, generate_latest

import quorumlog
from quorumlog.client import AsyncClient, InvalidBatch
from quorumlog.client.metrics import catalogue, otel, prometheus
from quorumlog.client.metrics.catalogue import Metric
from tests.support.client.clusters import RealCluster, addresses, fill
from tests.support.fake_node import FakeCluster, Fault
from tests.support.waiting import eventually

PAGE = Path(__file__).parents[3] / "docs" / "reference" / "metrics.md"
# Prometheus's names by OpenTelemetry's, as a reader finds them.
NAMES = {
    f"quorumlog.client.{name}": f"quorumlog_client_{other}"
    for other, name in re.findall(r"\| `(\w+)` \| `([\w.]+)` \|", PAGE.read_text())
}
ID = "measured"

Read = Callable[..., float | None]


@pytest.fixture(params=["prometheus", "otel"])
def read(request: pytest.FixtureRequest) -> Iterator[Read]:
    """Returns a metric's value for some labels; of a histogram its `part`. Each library registers twice."""
    registry, reader = CollectorRegistry(), InMemoryMetricReader()
    provider = MeterProvider([reader], shutdown_on_exit=False)

    def value(metric: Metric, part: str = "", **labels: str) -> float | None:
        labels = {"client_id": ID, **labels}
        if request.param == "prometheus":
            return registry.get_sample_value(f"{NAMES[metric.name]}_{part}".rstrip("_"), labels)
        data = reader.get_metrics_data()
        scopes = data.resource_metrics[0].scope_metrics if data else ()
        found = [each for scope in scopes for each in scope.metrics if each.name == metric.name]
        points = [point for each in found for point in each.data.data_points if point.attributes == labels]
        return getattr(points[0], part or "value") if points else None

    library, home = (prometheus, registry) if request.param == "prometheus" else (otel, provider)
    with closing(library.register(home)), closing(library.register(home)):
        yield value


@pytest.fixture
async def client(near: FakeCluster) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(addresses(near), client_id=ID) as client:
        yield client


async def test_a_producers_buffer_and_latency(client: AsyncClient, read: Read) -> None:
    clock = asyncio.get_running_loop().time
    began_s = clock()
    async with client.producer(linger_ms=100_000, buffer_memory=5000) as producer:
        for _ in range(3):
            await producer.submit("one", bytes(100))
        submitted_s = clock()
        assert read(catalogue.PRODUCER_BUFFER) == 3 * (100 + 64)
        assert read(catalogue.PRODUCER_BUFFER_LIMIT) == 5000
        assert read(catalogue.PRODUCED, topic="one") is None
        lingered_s = clock() - submitted_s
        await producer.flush()
        assert read(catalogue.PRODUCER_BUFFER) == 0
    assert read(catalogue.PRODUCER_BUFFER) is None
    assert read(catalogue.PRODUCED, topic="one") == 3
    assert read(catalogue.DELIVERY, "count", topic="one") == 1
    assert lingered_s < read(catalogue.DELIVERY, "sum", topic="one") < clock() - began_s


@pytest.mark.fake_nodes
async def test_retries_and_failures(near: FakeCluster, client: AsyncClient, read: Read) -> None:
    async with client.producer() as producer:
        near.nodes["n1"].faults.extend([Fault.BUSY, Fault.BUSY])
        await producer.send("one", b"third time")
        near.nodes["n1"].faults.append(Fault.BAD_BATCH)
        with pytest.raises(InvalidBatch):
            await producer.send_many("one", [b"a", b"b"])
    assert read(catalogue.RETRIES, error="BUSY") == 2
    assert read(catalogue.RETRIES, error="BAD_BATCH") is None
    assert read(catalogue.PRODUCED, topic="one") == 1
    assert read(catalogue.FAILED, topic="one", error="BAD_BATCH") == 2


@pytest.mark.fake_nodes
async def test_a_call_counts_once_with_its_retries(
    near: FakeCluster, client: AsyncClient, read: Read
) -> None:
    await client.create_topic("first")
    near.leader = "n2"
    await client.create_topic("second")
    assert read(catalogue.RETRIES, error="NOT_LEADER") >= 1
    assert read(catalogue.CALL, "count", method="CreateTopic") == 2


async def test_lag_counts_what_the_program_has_not_taken(client: AsyncClient, read: Read) -> None:
    await fill(client, 250)
    place = {"group": "", "topic": "one", "partition": "0"}
    async with client.consumer("one") as consumer:
        await asyncio.to_thread(eventually, lambda: read(catalogue.CONSUMER_BUFFER), "a response waits")
        for left in range(250, 0, -1):
            assert read(catalogue.LAG, **place) == left
            await consumer.getone()
        assert (read(catalogue.LAG, **place), read(catalogue.CONSUMER_BUFFER)) == (0, 0)
    assert read(catalogue.LAG, **place) is None
    assert read(catalogue.FETCHED, topic="one") == 250


@pytest.mark.slow
async def test_throttling(tmp_path: Path, read: Read) -> None:
    async with quorumlog.open_async(tmp_path / "log") as log, log.producer() as producer:
        client_id = log._connection.options.client_id
        await log.create_topic("t")
        await producer.send("t", bytes(20_000))
        assert read(catalogue.THROTTLED, client_id=client_id) is None
        await log.set_quota("*", produce_bytes_per_s=40_000)
        while (held_s := read(catalogue.THROTTLED, client_id=client_id)) is None:
            await producer.send("t", bytes(20_000))
        assert 0 < held_s < 2


async def test_a_closed_registration_reports_nothing(client: AsyncClient) -> None:
    registry, reader = CollectorRegistry(), InMemoryMetricReader()
    prometheus.register(registry).close()
    otel.register(MeterProvider([reader], shutdown_on_exit=False)).close()
    async with client.producer() as producer:
        await producer.send("one", b"")
        assert generate_latest(registry) == b""
        assert "quorumlog.client." not in str(reader.get_metrics_data())


@pytest.mark.slow
def test_other_programs_import_neither_library(distant: RealCluster) -> None:
    program = """
import sys, quorumlog
with quorumlog.Client(sys.argv[1]) as client:
    client.producer().send("one", b"")
    client.consumer("one").getone()
assert not {"prometheus_client", "opentelemetry"} & set(sys.modules)
"""
    subprocess.run([sys.executable, "-c", program, addresses(distant)[0]], check=True)
