"""append(), read() and read_many() on a cluster, over both wires; and `exact` from a plain stub."""

import json
import subprocess
import sys
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

import quorumlog
from quorumlog import AsyncClient, Client
from quorumlog.client.connection import silence
from quorumlog.testing.kafka import KafkaCluster
from tests.support.docs.pages import TOP
from tests.support.kafka.transactional import Transactional
from tests.support.kafka.wire import Record, Wire, batch
from tests.support.nodes import NodeCluster
from tests.support.records import TIMEOUT_S, refused, values


@pytest.fixture(scope="module")
def _nodes(tmp_path_factory):
    with KafkaCluster(tmp_path_factory.mktemp("by-offset"), 3, settings={"http.records": "true"}) as cluster:
        yield cluster


def value(offset):
    return b"%100d" % offset


def records_out(nodes, node_id, topic):
    with urlopen(f"http://{nodes.http_address(node_id)}/metrics") as page:
        lines = [each for each in page.read().decode().splitlines() if f'topic="{topic}"' in each]
    counters = {each.partition("{")[0]: float(each.split()[-1]) for each in lines}
    return counters.get("quorumlog_records_out_total", 0), counters.get("quorumlog_bytes_out_total", 0)


@pytest.mark.parametrize("fast_wire", [True, False])
@pytest.mark.long
async def test_each_replica_sends_only_the_requested_records(nodes, fast_wire):
    topic = nodes.topic()
    async with AsyncClient(nodes.servers, fast_wire=fast_wire) as client:
        async with client.producer() as producer:
            await producer.send_many(topic, [value(each) for each in range(15_000)])
        for node_id in nodes.node_ids:
            written = await client.append(topic, node_id.encode(), key=b"k")
            record = await client.read(topic, written.offset, from_node=node_id)
            assert (record.key, record.value) == (b"k", node_id.encode())
            assert record.append_time_ms == written.timestamp_ms
            assert (await client.read(topic, 777, from_node=node_id)).value == value(777)
            page = await client.read_many(topic, 14_000, 10, from_node=node_id)
            assert [each.value for each in page] == [value(each) for each in range(14_000, 14_010)]
            count, size = records_out(nodes, node_id, topic)
            assert count == 12
            assert 1_100 < size < 2_000
        for choice in ("leader", "follower", "nearest"):
            assert (await client.read(topic, 5, from_node=choice)).value == value(5)
        page = await client.read_many(topic, 1, 14_000, consistency="linearizable", after=written)
        assert [each.offset for each in page] == [*range(1, 14_001)]


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_appends_and_reads_fail_over(nodes, fault):
    topic, client = nodes.topic(), nodes.client()
    first = client.append(topic, b"before")
    client.read(topic, first.offset)
    (serving,) = (each for each in nodes.node_ids if records_out(nodes, each, topic)[0])
    client.transfer_leadership(serving)
    getattr(nodes, fault)(serving)
    assert client.read(topic, first.offset).value == b"before"
    assert client.append(topic, b"after").offset == 1
    assert [each.value for each in client.read_many(topic, 0, 9, from_node="leader")] == [b"before", b"after"]


@pytest.mark.long
def test_a_read_at_the_leader_leaves_a_frozen_one(nodes, monkeypatch):
    monkeypatch.setattr(silence, "DEAD_S", 3_600.0)  # so that no timeout ends the first attempt
    topic = nodes.topic()
    with Client(
        nodes.servers, attempt_timeout_ms=3_600_000, request_timeout_ms=int(TIMEOUT_S * 1000)
    ) as client:
        client.read(topic, client.append(topic, b"first").offset, from_node="leader")
        nodes.pause(nodes.wait_leader())
        assert client.read(topic, 0, from_node="leader").value == b"first"


def test_kafka_records_and_transactions(nodes):
    topic, client = nodes.topic(), nodes.client()
    with Wire(nodes.kafka_address(nodes.wait_leader())) as wire:
        good, bad = Transactional(wire, "good"), Transactional(wire, "bad")
        bad.write(topic, Record(b"aborted"))
        bad.abort()
        for codec in (0, 1):
            wire.produce(topic, batch(*[Record(value(n), b"key") for n in range(1_000)], codec=codec))
        good.write(topic, Record(b"open"))
        behind = client.append(topic, b"behind")
        expected = list(client.consumer(topic, end=2_002))
        for record in expected[::333] * 2:
            assert client.read(topic, record.offset) == record
        assert client.read_many(topic, 0, 3).records == expected[:3]
        assert client.read_many(topic, 990, 20).records == expected[988:1_008]
        for offset in (0, 1):  # the record, and its marker
            with pytest.raises(quorumlog.NoRecord):
                client.read(topic, offset)
        for offset in (2_002, behind.offset):
            with pytest.raises(quorumlog.RecordNotYetReadable) as raised:
                client.read(topic, offset)
            assert raised.value.latest == 2_002
            assert client.read_many(topic, offset, 5) == quorumlog.RecordPage([], offset, 2_002)
        good.commit()
    assert client.read(topic, 2_002).value == b"open"


FORKING = """
import multiprocessing, sys
from quorumlog import Client
client = Client(sys.argv[1])
def use(value):
    return client.read(sys.argv[2], client.append(sys.argv[2], value).offset).value
use(b"parent")
with multiprocessing.get_context("fork").Pool(2) as pool:
    assert pool.map(use, [b"a", b"b", b"c"]) == [b"a", b"b", b"c"]
use(b"parent")
print(len(client.read_many(sys.argv[2], 0, 9)))
client.close()
"""


def run(program, *arguments, **options):
    command = [sys.executable, "-c", program, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, **options)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


@pytest.mark.long
def test_the_calls_work_in_forked_children(nodes):
    assert run(FORKING, nodes.servers, nodes.topic()) == "5"


def test_a_program_can_have_its_own_stubs_beside_the_client(nodes, tmp_path):
    protoc = [sys.executable, "-m", "grpc_tools.protoc", f"-I{TOP / 'proto'}", f"--python_out={tmp_path}"]
    subprocess.run([*protoc, "records.proto"], check=True)
    program = """
import sys, records_pb2, quorumlog
with quorumlog.Client(sys.argv[1]) as client:
    print(client.read(sys.argv[2], client.append(sys.argv[2], b"own").offset).value)
"""
    assert run(program, nodes.servers, nodes.topic(), cwd=tmp_path) == "b'own'"


def test_exact_over_plain_grpc_and_http(nodes, follower, follower_id):
    topic = nodes.topic()
    follower.produce(topic, b"a", b"b", b"c")
    nodes.client().redact(topic, 0, 1)
    assert values(follower.consume(topic, offset=1, max_records=1).records) == [b"c"]
    with refused("NO_RECORD"):
        follower.consume(topic, offset=1, exact=True)
    response = follower.consume(topic, offset=0, exact=True, max_records=9)
    assert (values(response.records), response.next_offset) == ([b"a"], 1)
    assert not response.records[0].append_time_ms
    assert follower.consume(topic, offset=0, exact=True, with_append_times=True).records[0].append_time_ms
    with refused("OFFSET_OUT_OF_RANGE", earliest=0, latest=3):
        follower.consume(topic, offset=3, exact=True, max_wait_ms=20)
    with refused("BAD_REQUEST"):
        follower.consume(topic, from_start=True, exact=True)
    with refused("BAD_REQUEST"):
        next(follower.stream(topic, offset=0, exact=True))
    url = f"http://{nodes.http_address(follower_id)}/v1/topics/{topic}/records?exact=true&offset="
    with urlopen(f"{url}0") as page:
        assert values_of(page) == ["a"]
    with pytest.raises(HTTPError) as raised:
        urlopen(f"{url}1")
    with raised.value as refusal:
        assert (refusal.code, json.load(refusal)["reason"]) == (404, "NO_RECORD")


def values_of(page):
    return [each["value"] for each in json.load(page)["records"]]


@pytest.mark.long
def test_a_member_that_has_not_restarted_yet_is_unavailable_and_not_unknown(tmp_path):
    with NodeCluster(tmp_path) as cluster:
        cluster.start()
        cluster.wait_for_leader()
        cluster.stop()
        cluster.start("n1", "n3")
        with Client(cluster.address("n1"), connect_timeout_ms=30_000, request_timeout_ms=3_000) as client:
            client.create_topic("orders")
            with pytest.raises(quorumlog.Unavailable):
                client.consumer("orders", from_node="n2").getone()
            with pytest.raises(quorumlog.UnknownOption):
                client.read("orders", 0, from_node="n9")
