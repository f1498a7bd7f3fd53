"""No request of any API key takes a node's memory above a cap, whatever it repeats."""

import dataclasses
import re
import struct
import sys
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path

import pytest
from kio.schema.errors import ErrorCode

from quorumlog.node.kafka.call import RESPONSE_BYTES_MAX
from quorumlog.testing.kafka import KafkaCluster
from tests.support.kafka.versions import NAMED, values_for
from tests.support.kafka.wire import (
    Closed,
    Record,
    Wire,
    batch,
    body,
    errors_of,
    filled,
    is_array,
    message_class,
    struct_of,
)

pytestmark = [pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")]

MIB = 1 << 20
CAP = 384 * MIB
GROUPS = [f"g{number}" for number in range(8)]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """A node whose topic, offsets and group members are expensive to describe."""
    with KafkaCluster(tmp_path_factory.mktemp("memory"), 1) as made, Wire(made.bootstrap_servers) as wire:
        wire.create("t", 1_000, {"cleanup.policy": "compact"})
        wire.produce("t", batch(Record(bytes(1_000_000), b"k")))
        offsets = [{"partition_index": each, "committed_metadata": "m" * 100} for each in range(1_000)]
        offsets[0]["committed_metadata"] = "m" * 4_000
        assert not errors_of(
            wire.call("OffsetCommit", 8, group_id="g0", topics=[{"name": "t", "partitions": offsets}])
        )
        with ThreadPoolExecutor(len(GROUPS)) as pool:
            list(pool.map(lambda group: join(made, group), GROUPS))
        yield made


def join(cluster, group):
    timeouts = {"session_timeout": 1_800_000, "rebalance_timeout": 10_000}
    with Wire(cluster.bootstrap_servers) as wire:
        protocols = [{"name": "p", "metadata": bytes(MIB)}]
        joined = wire.call("JoinGroup", 3, group_id=group, protocol_type="x", protocols=protocols, **timeouts)
        member = {"member_id": joined.member_id, "generation_id": joined.generation_id}
        assert not errors_of(wire.call("SyncGroup", 3, group_id=group, **member))


def capped(cluster, work, connections=1):
    """Run `work` on new connections, and kill the node if it reaches the cap, as a container would."""
    status = Path(f"/proc/{cluster._nodes['n1'].pid}/status")

    def run():
        with Wire(cluster.bootstrap_servers) as wire:
            wire.socket.settimeout(120)
            return work(wire)

    with ThreadPoolExecutor(connections) as pool:
        results = [pool.submit(run) for _ in range(connections)]
        while wait(results, 0.01).not_done:
            if 1024 * int(re.search(r"RssAnon:\s+(\d+)", status.read_text())[1]) > CAP:
                cluster.kill("n1")
                cluster.start("n1")
                pytest.fail("the node has reached the cap")
    return [each.result() for each in results]


def check(cluster, api, fields):
    raw = body(api, NAMED[api].highest, **fields)

    def size_of_response(wire):
        wire.send_body(api, NAMED[api].highest, raw)
        return len(wire.receive_frame())

    assert max(capped(cluster, size_of_response)) <= RESPONSE_BYTES_MAX + 8


def repeating(kind, fields):
    """Yield a variant of a request for each of its arrays, at any depth, with 2,000 copies of the item."""
    for field in dataclasses.fields(kind):
        if is_array(field) and (items := fields.get(field.name)):
            yield fields | {field.name: items * 2_000}
            for inner in repeating(struct_of(field), items[0]) if struct_of(field) else ():
                yield fields | {field.name: [inner]}


@pytest.mark.sample(48)
@pytest.mark.parametrize("api", NAMED)
def test_repeated_items(cluster, api):
    with Wire(cluster.bootstrap_servers) as wire:
        values = values_for(api, wire.create("doomed") if api == "DeleteTopics" else wire.describe("t"))
    values |= {"group_id": "g0", "partition_max_bytes": 2**31 - 1, "validate_only": True}
    values |= {
        "DescribeGroups": {"groups": ["g0"]},
        "OffsetFetch": {"topics": None},
        "Produce": {"records": batch(*[b""] * 200, codec=4)},  # each record lacks its key
    }.get(api, {})
    kind = message_class(api, NAMED[api].highest, "Request")
    for fields in filled(kind, values), *repeating(kind, filled(kind, values)):
        check(cluster, api, fields)


def test_one_topic_id_under_many_names(cluster):
    with Wire(cluster.bootstrap_servers) as wire:
        topic_id = wire.describe("t").topic_id
    check(
        cluster, "Metadata", {"topics": [{"name": str(each), "topic_id": topic_id} for each in range(5_000)]}
    )


def test_items_beyond_the_limit_of_a_response_get_errors(cluster):
    topics = [{"name": "t", "partition_indexes": [0] * 6_000}]  # with 4 KB of metadata each
    groups = [{"group_id": "g1", "topics": None}, {"group_id": "g0", "topics": topics}]
    (response,) = capped(cluster, lambda wire: wire.call("OffsetFetch", 8, groups=groups))
    assert [each.error_code for each in response.groups] == [ErrorCode.none, ErrorCode.invalid_request]


@pytest.mark.long
def test_large_responses_on_many_connections(cluster):
    """When its buffer is full, the node disconnects a client that takes a second to read: it asks again."""
    version = NAMED["DescribeGroups"].highest
    raw = body("DescribeGroups", version, groups=GROUPS)

    def size_of_response(wire):
        wire.send_body("DescribeGroups", version, raw)
        with suppress(Closed):
            return len(wire.receive_frame())

    sizes = []
    for _ in range(5):
        if len(sizes) < 60:
            sizes += filter(None, capped(cluster, size_of_response, 60 - len(sizes)))
    assert len(sizes) == 60
    assert max(sizes) <= RESPONSE_BYTES_MAX + 8


@pytest.mark.long
def test_requests_with_the_most_elements_on_many_connections(cluster):
    raw = struct.pack(">iih1si", -1, 1, 1, b"t", 99_999) + struct.pack(">iq", 0, -1) * 99_999

    def is_served(wire):
        with suppress(Closed, ConnectionError):
            wire.send_body("ListOffsets", 1, raw)
            return wire.receive_frame()

    assert any(capped(cluster, is_served, 12))


@pytest.mark.long
def test_batches_that_decompress_beyond_the_limit(cluster):
    records = batch(Record(bytes(65 * MIB), b"k"), codec=4)
    topics = [{"name": "t", "partition_data": [{"index": each, "records": records} for each in range(20)]}]
    (response,) = capped(cluster, lambda wire: wire.call("Produce", 9, acks=1, topic_data=topics))
    assert errors_of(response) == {"invalid_record"}


@pytest.mark.long
def test_a_produce_request_that_is_larger_than_the_cap(cluster):
    large, small = bytes(20 * MIB), batch(Record(b"v", b"k"))
    topics = [
        {"name": "t", "partition_data": [{"index": 1, "records": each} for each in [large] * 20 + [small]]}
    ]
    (response,) = capped(cluster, lambda wire: wire.call("Produce", 9, acks=1, topic_data=topics))
    codes = [each.error_code for each in response.responses[0].partition_responses]
    assert codes == [ErrorCode.message_too_large] * 20 + [ErrorCode.none]
