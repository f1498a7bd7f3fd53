"""Tiered storage on three node processes, through both protocols."""

import asyncio
import json
from contextlib import ExitStack, suppress

import pytest
from kio.schema.errors import ErrorCode

from quorumlog.client import Client, QuorumlogError
from tests.compat.previous.build import CHECKOUT, released_build
from tests.support.cluster import backups
from tests.support.command.running import run
from tests.support.kafka.admin import alter, set_configs
from tests.support.kafka.consumer_protocol import Member
from tests.support.kafka.wire import Wire, batch, creation, fetching
from tests.support.nodes import NodeCluster
from tests.support.object_store import FaultyRelay
from tests.support.records import Records, refused
from tests.support.reports import SHOWN_ON_FAILURE
from tests.support.smalldisk import SmallDisk
from tests.support.tiered import value_of
from tests.support.waiting import UNIT_S, eventually

SETTINGS = {"log.segment_bytes": "256KiB", "log.replay_bytes": "1B"}
COUNT = 400
EARLIEST_LOCAL, LATEST_TIERED = -4, -5


@pytest.fixture
def relay(seaweed):
    with FaultyRelay(seaweed.port) as made, seaweed.in_environment(made.port):
        yield made


@pytest.fixture
def nodes(tmp_path, relay, request):
    with NodeCluster(tmp_path, 3, SETTINGS, kafka=True) as cluster:
        request.node.stash[SHOWN_ON_FAILURE] = [cluster]
        cluster.start()
        cluster.wait_for_leader()
        yield cluster


@pytest.fixture
def client(nodes):
    with Client(nodes.bootstrap_servers) as made:
        yield made


def send(client, first, end):
    with client.producer() as producer:
        for number in range(first, end):
            producer.send("events", value_of(number))
            if number % 10 == 0:
                producer.flush()


def wait_for_upload(client, size):
    def is_uploaded():
        tiered = client.describe_topic("events").tiered
        return tiered and tiered.remote_bytes > size

    eventually(is_uploaded, "the upload", units=90)


def fill(client, seaweed):
    bucket = seaweed.new_bucket()
    client.set_setting("tiering.bucket", f"s3://{bucket}")
    client.create_topic("events", local_retention_bytes="50KB")
    send(client, 0, COUNT)
    wait_for_upload(client, COUNT * 2000)
    return bucket


def lose_first_object(seaweed, bucket):
    """Later objects stay: one that is being uploaded would be reported as lost only after the repair."""
    for key, _ in seaweed.versions(bucket):
        place = {"Bucket": bucket, "Key": key}
        if key.endswith(".data") and value_of(0) in seaweed.client.get_object(**place)["Body"].read():
            seaweed.client.delete_object(**place)


def read(client, **options):
    with client.consumer("events", end="latest", **options) as consumer:
        return [each.value for each in consumer]


@pytest.mark.long
def test_every_replica_reads_remote_records(nodes, client, seaweed, relay):
    fill(client, seaweed)
    expected = [value_of(number) for number in range(COUNT)]
    for node in nodes:
        assert read(client, from_node=node.node_id) == expected
    assert client.compare_replicas().equal


@pytest.mark.long
def test_an_outage_fails_remote_reads_and_delays_no_kafka_partition_beside_them(
    nodes, client, seaweed, relay
):
    bucket = fill(client, seaweed)
    client.create_topic("tail")
    relay.fault = "silent"
    with Wire(nodes[nodes.wait_for_leader()].addresses.kafka) as wire:
        assert wire.produce("tail", batch(b"new")).error_code == 0
        topics = fetching("events", {0: 0})["topics"] + fetching("tail", {0: 0})["topics"]
        request = fetching("tail", {0: 0}) | {"topics": topics, "max_wait": 60_000, "min_bytes": 1}
        remote, tail = (each.partitions[0] for each in wire.call("Fetch", 12, **request).responses)
        assert (remote.error_code, bool(remote.records), b"new" in tail.records) == (0, False, True)
        waited = wire.fetch("events", max_wait=60_000, min_bytes=1)
        assert waited.error_code.retriable
        first_local = wire.list_offset("events", EARLIEST_LOCAL, version=9).offset
        assert 0 < wire.list_offset("events", LATEST_TIERED, version=9).offset < COUNT
        assert first_local > COUNT // 2 - 10
        relay.fault = "denied"
        with (
            Client(nodes.bootstrap_servers, request_timeout_ms=int(3000 * UNIT_S)) as impatient,
            pytest.raises(QuorumlogError, match=f"s3://{bucket}") as failed,
        ):
            read(impatient)
        assert failed.value.retriable
        relay.fault = None
        eventually(
            lambda: value_of(0) in (wire.fetch("events", max_wait=5_000, min_bytes=1).records or b""),
            "a fetch",
            60,
        )
        assert wire.list_offset("events", 0).offset == 0


@pytest.mark.skipif(not SmallDisk.works(), reason="cannot mount a tmpfs")
@pytest.mark.long
def test_disks_that_fill_up_during_an_outage_recover_under_load(tmp_path, seaweed, relay, request):
    values = []

    def write_until_refused(client):
        with suppress(QuorumlogError), client.producer(delivery_timeout_ms=int(3000 * UNIT_S)) as producer:
            while len(values) < limit:
                producer.send("events", value := value_of(len(values), 900_000))
                producer.flush()
                values.append(value)
        return len(values) == limit

    with ExitStack() as stack:
        cluster = NodeCluster(tmp_path, 3, {"log.segment_bytes": "8MiB", "log.clean_mb_per_s": 1000})
        for node in cluster:
            stack.enter_context(SmallDisk(node.data, 120 << 20))
        request.node.stash[SHOWN_ON_FAILURE] = [stack.enter_context(cluster)]
        cluster.start()
        client = stack.enter_context(Client(cluster.bootstrap_servers))
        client.set_setting("tiering.bucket", f"s3://{seaweed.new_bucket()}")
        client.create_topic("events", local_retention="1h")
        for node in cluster:
            with Client(node.client_address) as own:
                eventually(lambda: own.describe_topic("events", consistency="session").tiered, "tiering")
        limit = 200
        assert not write_until_refused(client)
        relay.fault = "down"
        eventually(lambda: client.alter_topic("events", local_retention="1ms"), "the change")
        eventually(lambda: client.describe_topic("events").tiered.backlog_bytes > 32 << 20, "a backlog", 60)
        relay.fault = None
        eventually(lambda: write_until_refused(client), "more than a disk holds is written", units=150)
        assert set(values) <= set(read(client))


@pytest.mark.long
def test_kafka_configs_take_effect_only_when_set_with_a_bucket(nodes, client, seaweed):
    tiered = {"remote.storage.enable": "true", "local.retention.ms": "5000"}
    with Wire(nodes[nodes.wait_for_leader()].addresses.kafka) as wire:
        wire.create("events", 1, tiered)
        assert set_configs(wire, "events") == tiered
        client.set_setting("tiering.bucket", f"s3://{seaweed.new_bucket()}")
        assert alter(wire, "IncrementalAlterConfigs", "events", {"retention.ms": "9000"}) == 0
        assert set_configs(wire, "events")["remote.storage.enable"] == "false"
        assert client.describe_topic("events", consistency="linearizable").local_retention_ms == 0
        assert alter(wire, "IncrementalAlterConfigs", "events", {"remote.storage.enable": "true"}) == 0
        assert client.describe_topic("events", consistency="linearizable").local_retention_ms == 5000
        client.alter_topic("events", local_retention="0s", local_retention_bytes=77)
        assert alter(wire, "IncrementalAlterConfigs", "events", {"retention.ms": "8000"}) == 0
        shown = set_configs(wire, "events")
        assert (shown["local.retention.ms"], shown["local.retention.bytes"]) == ("-2", "77")
        compacted = creation("compacted", 1, tiered | {"cleanup.policy": "compact"})
        (refused,) = wire.call("CreateTopics", 7, topics=[compacted]).topics
        assert (refused.error_code, "cannot be tiered" in refused.error_message) == (
            ErrorCode.invalid_config,
            True,
        )
        assert alter(wire, "AlterConfigs", "events", {}) == 0
        assert client.describe_topic("events", consistency="linearizable").local_retention_bytes == 0


def test_only_a_restart_of_all_nodes_loses_the_ownership(nodes, client, seaweed):
    fill(client, seaweed)
    for node in list(nodes):
        node.kill()
        assert client.describe_tiering().is_owner
        nodes.start(node.node_id)
        eventually(lambda: not any(x.stale or not x.reachable for x in client.status().nodes), "all nodes")
        assert client.describe_tiering().is_owner
    nodes.kill_all()
    nodes.start()
    status = client.describe_tiering()
    assert (status.is_owner, status.is_disputed, status.unlisted_objects) == (False, False, 0)


@pytest.mark.long
def test_a_kafka_reader_gets_an_error_for_a_lost_object_and_skips_its_gap(nodes, client, seaweed):
    bucket = fill(client, seaweed)
    lose_first_object(seaweed, bucket)
    with Wire(nodes[nodes.wait_for_leader()].addresses.kafka) as wire:
        assert wire.fetch("events", max_wait=60_000, min_bytes=1).error_code == ErrorCode.corrupt_message
        for group, offset in ("behind", 1), ("ahead", COUNT):
            assert not Member(wire, group).commit(
                offset, topic="events", member_id="", generation_id_or_member_epoch=-1
            )
        words = "-s", nodes.bootstrap_servers[0], "tiering", "repair", "--accept-loss", "--yes", "-o", "json"
        assert json.loads(asyncio.run(run(None, *words)).out)["groups"] == ["behind"]
        (gap,) = client.describe_tiering().gaps
        assert value_of(gap.end) in wire.fetch("events", max_wait=60_000, min_bytes=1).records


@pytest.mark.long
def test_a_records_caller_reads_the_bucket_and_is_told_of_a_gap(nodes, client, seaweed):
    bucket, leader = fill(client, seaweed), nodes.wait_for_leader()
    with Records(nodes.address(nodes.followers()[0])) as follower:
        assert [each.value for each in follower.read("events")] == list(map(value_of, range(COUNT)))
    lose_first_object(seaweed, bucket)
    with Records(nodes.address(leader)) as records:
        for lost in client.describe_tiering().lost:
            client.repair_object(lost.name, accept_loss=True)
        (gap,) = client.describe_tiering().gaps
        with refused("OFFSET_OUT_OF_RANGE", lost_from=gap.first, earliest=gap.end):
            records.read("events")
        with refused("OFFSET_OUT_OF_RANGE", lost_from=gap.first, earliest=gap.end):
            list(records.stream("events"))
        assert [each.offset for each in records.read("events", offset=gap.end)] == list(range(gap.end, COUNT))


def test_leaders_of_this_and_the_last_release_share_a_bucket(start_cluster, seaweed, relay):
    nodes = start_cluster(3, SETTINGS, serving=False)
    for node in nodes:
        node.environment.update(released_build().environment)
    nodes.start()
    with Client(nodes.bootstrap_servers) as client:
        fill(client, seaweed)
        nodes["n1"].stop()
        nodes["n1"].environment.update(CHECKOUT.environment)
        nodes.start("n1")
        for turn, leader in enumerate(("n1", "n2", "n1"), start=1):
            nodes.wait_for_leader()
            client.transfer_leadership(leader)
            before = eventually(lambda: client.describe_topic("events").tiered, "its figures").remote_bytes
            send(client, turn * COUNT, (turn + 1) * COUNT)
            wait_for_upload(client, before + COUNT * 1000)
        for node in nodes:
            assert read(client, from_node=node.node_id) == [value_of(each) for each in range(4 * COUNT)]
        assert not client.describe_tiering().lost


def test_the_cli_restores_a_deleted_topic_and_names_a_former_bucket(nodes, client, seaweed):
    url = f"s3://{fill(client, seaweed)}"
    servers = "--servers", ",".join(nodes.bootstrap_servers)
    folder = f"{url}/{client.describe_tiering().folder}/"
    client.delete_topic("events")
    client.describe_tiering()  # the manifest is current
    nodes.stop(nodes.wait_for_leader())
    client.describe_tiering()
    incomplete = backups.run("restore", url, "--topic", "events", "--as", "first", *servers)
    assert (incomplete.returncode, "--accept-loss" in incomplete.stderr) == (1, True)
    client.delete_topic("first")
    report = backups.quorumlog("restore", url, "--topic", "events", "--accept-loss", *servers)
    assert report["records"] > COUNT / 3
    assert read(client) == [value_of(number) for number in range(report["records"])]
    assert [(x["first"], x["end"]) for x in report["not_uploaded"]] == [(report["records"], COUNT)]
    client.delete_topic("events")
    leave_bucket = "cluster", "config", "set", "tiering.bucket", "none", *servers
    refused = backups.run(*leave_bucket)
    assert (refused.returncode, "tiering purge" in refused.stderr) == (1, True)
    nodes.stop()
    nodes.start()  # it has not adopted the objects, so it cannot purge them
    assert folder in backups.run(*leave_bucket).stderr
    assert folder in backups.run("doctor", *servers).stdout
    client.set_setting("tiering.bucket", url)  # deleting the folder would now lose records
    assert "tiering purge" in backups.run("doctor", *servers).stdout
    client.create_topic("live")
    client.producer().send("live", b"secret")
    assert "tiering purge" in backups.run("redact", "live", "0", "0", "--yes", *servers).stderr
