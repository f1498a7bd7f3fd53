"""/metrics: what Prometheus' own parser reads, against what a node did and what its catalogue lists."""

from __future__ import annotations

from pathlib import Path

import grpc
import pytest

from quorumlog.client import AsyncClient, Job
from quorumlog.node.observe import metrics, work_metrics
from quorumlog.node.observe.catalogue import METRICS, PREFIX
from quorumlog.proto import service_pb2
from quorumlog.raft.base.alarms import Alarm
from quorumlog.raft.base.histogram import BOUNDS_S, Histogram
from quorumlog.raft.base.status import PeerState
from tests.support.certificates import TestAuthority
from tests.support.local_node import TIMEOUT_S, LocalNode, batch_of
from tests.support.node.fetch_stream import PartitionStream
from tests.support.node.fixtures import StartNode
from tests.support.node.http import Scrape, scrape, work_on
from tests.support.web import context_of, get

STATES = ("ready", "delayed", "in_flight")


@pytest.fixture
async def web(start_node: StartNode) -> LocalNode:
    return await start_node(http__listen="127.0.0.1:0")


@pytest.mark.slow
async def test_what_is_documented_is_there_and_nothing_else(start_node: StartNode, tmp_path: Path) -> None:
    authority = TestAuthority(tmp_path / "certs")
    files = authority.node("n1")
    tls = authority.client("stranger")
    node = await start_node(
        http__listen="127.0.0.1:0",
        tls=tls,
        tls__certificate=str(files.certificate),
        tls__key=str(files.key),
        tls__authority=str(files.authority),
    )
    node.engine.peers["n2"] = PeerState("n2", "h:1", True, None, "replicate", 1)
    await node.create("orders")
    assert await node.log.FetchStream([service_pb2.FetchStreamRequest()]).read() == grpc.aio.EOF
    async with AsyncClient(node.address, tls=tls) as client:
        await client.commit_offsets("billing", {("orders", 0): 0})
        await work_on(client, "orders", lambda job: None)
        await client.set_quota("*", requests_per_s=2)
        for _ in range(5):  # the first second is free
            await client.list_topics()
    text = (await get(node.node.http_address, "/metrics", tls=context_of(authority.file, tls))).text
    given = {}
    for family in Scrape(text).families:
        if family.name.startswith("quorumlog_"):
            assert family.documentation
            name = family.name + ("_total" if family.type == "counter" else "")
            labels = {label for sample in family.samples for label in sample.labels} - {"le"}
            given[name] = (family.type, frozenset(labels))
    assert given == {PREFIX + name: (each.kind, frozenset(each.labels)) for name, each in METRICS.items()}
    assert "process_resident_memory_bytes" in text
    expires_s = Scrape(text).value("quorumlog_tls_certificate_expires_at_timestamp_seconds")
    assert expires_s == authority.certificates("n1").current().expires_s


async def test_counts_are_those_of_the_finished_work(web: LocalNode) -> None:
    await web.create("orders", 2)
    sent = batch_of("orders", [b"a", b"b", b"c"], partition=1)
    await web.produce(sent)
    await web.fetch("orders", 0, partition=1)
    with pytest.raises(grpc.aio.AioRpcError):
        await web.fetch("parcels", 0)
    stream = PartitionStream(web.log, "orders", partition=1)
    await stream.read()
    now = await scrape(web)
    assert now.value("quorumlog_records_in_total", topic="orders") == 3
    assert now.value("quorumlog_bytes_in_total", topic="orders") == len(sent.body)
    assert now.value("quorumlog_records_out_total", topic="orders") == 6
    assert now.value("quorumlog_bytes_out_total", topic="orders") == 2 * len(sent.body)
    assert now.value("quorumlog_log_end_offset", topic="orders", partition="0") == 0
    assert now.value("quorumlog_log_end_offset", topic="orders", partition="1") == 3
    counted = "quorumlog_request_duration_seconds_count"
    assert now.value(counted, method="Produce", code="OK") == 1
    assert now.value(counted, method="Fetch", code="OK") == 1
    assert now.value(counted, method="Fetch", code="NOT_FOUND") == 1
    assert now.value("quorumlog_streams", method="FetchStream") == 1
    stream.cancel()


async def test_gauges_are_of_now(web: LocalNode) -> None:
    now = await scrape(web)
    assert now.value("quorumlog_has_leader") == now.value("quorumlog_is_leader") == 1
    assert now.value("quorumlog_leader_changes_total") == 1
    assert now.value("quorumlog_alarm", alarm="disk_full") == 0
    web.engine.follow("n2", "127.0.0.1:1")
    web.engine.lose_leader()
    web.engine.follow("n2", "127.0.0.1:1")
    web.engine.alarms.add(Alarm.DISK_FULL)
    web.engine.peers["n2"] = PeerState("n2", "h:1", False, None, "", 0)
    now = await scrape(web)
    assert (now.value("quorumlog_has_leader"), now.value("quorumlog_is_leader")) == (1, 0)
    assert now.value("quorumlog_leader_changes_total") == 2
    assert now.value("quorumlog_alarm", alarm="disk_full") == 1
    assert now.value("quorumlog_peer_connected", peer="n2") == 0
    assert now.labels("quorumlog_replication_lag_entries", "peer") == set(), "a follower does not know"


async def test_unknown_values_have_no_series(web: LocalNode) -> None:
    await web.create("mails")
    async with AsyncClient(web.address) as client:
        await client.append("mails", b"earlier")  # the first worker decides whether it is a job
        await client.queue("mails", group="mailer").send(b"later", delay="1h")
    web.engine.peers["n2"] = PeerState("n2", "h:1", False, None, "probe", 0)
    now = await scrape(web)
    assert now.labels("quorumlog_replication_lag_entries", "peer") == set()
    assert now.labels("quorumlog_queue_records", "state") == {"in_flight"}


async def test_queues_show_their_jobs_and_what_has_failed(web: LocalNode) -> None:
    await web.create("mails", 2)
    await web.produce(batch_of("mails", [b"a", b"b", b"c"]))
    seen = set[bytes | None]()

    def handle(job: Job[bytes, bytes]) -> None:
        seen.add(job.value)
        raise ValueError("no address")

    async with AsyncClient(web.address) as client:
        await work_on(client, "mails", handle)
        await client.commit_offsets("billing", {("mails", 0): 1})
    assert seen == {b"a", b"b", b"c"}
    now = await scrape(web)
    jobs = {state: now.value("quorumlog_queue_records", group="mailer", state=state) for state in STATES}
    assert jobs == {"ready": 0, "delayed": 3, "in_flight": 0}, "each comes again in a second"
    assert now.value("quorumlog_queue_redeliveries_total", group="mailer") == 3
    assert now.value("quorumlog_queue_given_up_total", group="mailer", reason="dead") == 0
    assert now.value("quorumlog_groups") == 2
    assert now.value("quorumlog_group_lag_records", group="billing", topic="mails") == 2
    assert now.value("quorumlog_group_changes_total", group="mailer") > 0
    assert now.labels("quorumlog_queue_records", "group") == {"mailer"}, "billing is no queue"


async def test_groups_are_bounded_too(web: LocalNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(work_metrics, "GROUP_TOPICS_MAX", 3)
    monkeypatch.setattr(work_metrics, "GROUPS_MAX", 3)
    for name in ("a", "b"):
        await web.create(name)
    both: dict[tuple[str, int], int] = {("a", 0): 0, ("b", 0): 0}
    async with AsyncClient(web.address) as client:
        for group, offsets in (
            ("one", both),
            ("two", both),
            ("three", {("a", 0): 0}),
            ("four", {("a", 0): 0}),
        ):
            await client.commit_offsets(group, offsets)
    now = await scrape(web)
    assert now.labels("quorumlog_group_lag_records", "group") == {"one", "three"}
    assert now.value("quorumlog_metrics_omitted_groups") == 2
    assert now.value("quorumlog_groups") == 4


async def test_series_are_bounded(web: LocalNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(metrics, "PARTITIONS_MAX", 5)
    monkeypatch.setattr(metrics, "TOPICS_MAX", 3)
    for name, partitions in (("a", 3), ("b", 9), ("c", 2), ("d", 1)):
        await web.create(name, partitions)
    now = await scrape(web)
    assert now.labels("quorumlog_log_end_offset", "topic") == {"a", "c"}
    assert now.labels("quorumlog_bytes_in_total", "topic") == {"a", "c"}
    assert now.value("quorumlog_metrics_omitted_topics") == 2
    assert (now.value("quorumlog_topics"), now.value("quorumlog_partitions")) == (4, 15)


async def test_many_series_are_one_metric(web: LocalNode) -> None:
    await web.create("orders", 1000)
    now = await scrape(web)
    (family,) = [each for each in now.families if each.name == "quorumlog_log_end_offset"]
    assert [sample.labels["partition"] for sample in family.samples] == [str(n) for n in range(1000)]


async def test_a_deleted_topic_has_no_series(web: LocalNode) -> None:
    await web.create("orders")
    await web.topics.DeleteTopic(service_pb2.DeleteTopicRequest(name="orders"), timeout=TIMEOUT_S)
    assert (await scrape(web)).labels("quorumlog_bytes_in_total", "topic") == set()


def test_durations_fall_into_their_buckets() -> None:
    durations = Histogram()
    for value in (0.0, BOUNDS_S[0], 0.003, 11.0):
        durations.add(value)
    buckets = dict(durations.cumulative())
    assert (buckets["0.0001"], buckets["0.0025"], buckets["0.005"], buckets["10.0"]) == (2, 2, 3, 3)
    assert buckets["+Inf"] == 4
    assert durations.sum_s == pytest.approx(11.0031)


async def test_metrics_and_status_report_the_load_and_the_budget(start_node: StartNode) -> None:
    node = await start_node(http__listen="127.0.0.1:0", limits__memory="200MB")
    scheduler = node.node.services.runner.scheduler
    await scheduler.wait("lane")
    scheduler.shed("too busy")
    found = await scrape(node)
    async with AsyncClient(node.address) as client:
        (status,) = (await client.status()).nodes
    assert found.value("quorumlog_request_queue_delay_seconds_count") >= 1
    assert found.value("quorumlog_requests_shed_total") == status.shed_count == 1
    assert found.value("quorumlog_request_budget_bytes") == status.request_budget_bytes > 0
    assert found.value("quorumlog_request_budget_waiting") == status.requests_waiting == 0
    assert "200 MB" in status.shortages[0]
