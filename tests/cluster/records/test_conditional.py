"""Conditional appends over gRPC."""

from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from tests.support.records import TIMEOUT_S, info_of, positions, refused, values, write


def unless_changed(newest, *given, key=b"ada"):
    """Return the fields of a request that appends values after the key's record `newest`, or None."""
    return {
        "conditional": {"records": [{"key": key, "value": each} for each in given], "if_unchanged": newest}
    }


def newest_of(records, topic):
    found = records.consume(topic, key=b"ada", reverse=True, max_records=1, with_append_times=True).records
    return found[0] if found else None


@pytest.mark.quick
def test_records_are_stored_only_after_the_newest_one_of_their_key(nodes, follower):
    topic = nodes.topic(partitions=3)
    follower.produce(topic, **unless_changed(None, b"1", b"2"))
    with refused("GUARD_FAILED", offset=1):
        follower.produce(topic, **unless_changed(None, b"lost"))
    read = newest_of(follower, topic)
    follower.produce(topic, {"key": b"alan"}, partition=read.partition)
    follower.produce(topic, **unless_changed(read, b"3"))
    with refused("GUARD_FAILED"):
        follower.produce(topic, **unless_changed(read, b"lost"))
    assert values(follower.consume(topic, key=b"ada").records) == [b"1", b"2", b"3"]


def test_an_empty_record_is_offset_0_and_differs_from_none(nodes, leader):
    topic = nodes.topic()
    with refused("GUARD_FAILED"):
        leader.produce(topic, **unless_changed({}, b"lost"))
    leader.produce(topic, **unless_changed(None, b"1"))
    with refused("GUARD_FAILED"):
        leader.produce(topic, **unless_changed({"append_time_ms": 1}, b"lost"))
    assert positions(leader.produce(topic, **unless_changed({}, b"2"))) == [(0, 1)]


@pytest.mark.parametrize(
    "fields",
    [
        {"conditional": {}},
        {"conditional": {"records": [{"value": b"no key"}]}},
        {"conditional": {"records": [{"key": b"a"}, {"key": b"b"}]}},
        {"conditional": {"records": [{"key": b""}, {}]}},
        {"conditional": {"records": [{"key": b"a"}]}, "open_producer": True},
    ],
)
def test_a_request_without_one_key_is_refused(nodes, follower, fields):
    topic = nodes.topic()
    with refused("BAD_REQUEST"):
        follower.produce(topic, **fields)
    with refused("BAD_REQUEST"):
        follower.produce(topic, b"outside", **unless_changed(None, b"inside"))
    assert follower.read(topic) == []


def test_a_stored_retry_gets_its_first_result(nodes, leader, follower):
    topic, producer_id = nodes.topic(partitions=3), follower.open()
    fields = {"producer_id": producer_id, "sequence": 1, **unless_changed(None, b"1", b"2")}
    first = follower.produce(topic, **fields)
    leader.produce(topic, {"key": b"ada", "value": b"3"})
    for records in (leader, follower):
        again = records.produce(topic, **fields)
        assert (positions(again), again.duplicate) == (positions(first), True)
    with refused("GUARD_FAILED"):
        follower.produce(topic, **fields | {"sequence": 2})
    follower.produce(
        topic, producer_id=producer_id, sequence=2, **unless_changed(newest_of(leader, topic), b"4")
    )
    assert values(leader.consume(topic, key=b"ada").records) == [b"1", b"2", b"3", b"4"]


def test_simultaneous_attempts_of_one_request_all_get_its_result(nodes, leader, follower):
    topic, producer_id = nodes.topic(), leader.open()
    with ThreadPoolExecutor(4) as pool:
        for offset in range(20):
            newest = {"offset": offset - 1} if offset else None
            fields = {"producer_id": producer_id, "sequence": offset + 1, **unless_changed(newest, b"v")}
            attempts = [pool.submit(each.produce, topic, **fields) for each in (leader, follower) * 2]
            assert [positions(each.result()) for each in attempts] == [[(0, offset)]] * 4


def test_racing_writers_lose_no_update(nodes, leader, follower):
    def increment(records):
        while True:
            read = newest_of(records, topic)
            try:
                return records.produce(topic, **unless_changed(read, b"%d" % (int(read.value) + 1)))
            except grpc.RpcError as error:
                if info_of(error).reason != "GUARD_FAILED":
                    raise

    topic = nodes.topic()
    leader.produce(topic, {"key": b"ada", "value": b"0"})
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(increment, [leader, follower] * 10))
    assert values(leader.read(topic)) == [b"%d" % each for each in range(21)]


@pytest.mark.parametrize("is_idempotent", [False, True])
@pytest.mark.parametrize("node", ["leader", "follower"])
def test_a_stream_checks_each_condition_after_the_requests_before_it(nodes, request, node, is_idempotent):
    records, topic = request.getfixturevalue(node), nodes.topic()
    requests = [
        write(topic, {"key": b"ada", "value": b"1"}, pipelined=True),
        write(topic, **unless_changed({"offset": 0}, b"2")),
        write(topic, **unless_changed({"offset": 1}, b"3")),
        write(topic, {"key": b"ada", "value": b"4"}),
        write(topic, **unless_changed({"offset": 2}, b"lost")),
        write(topic, b"after the failure"),
    ]
    producer_id = records.open()
    for sequence, each in enumerate(requests if is_idempotent else (), 1):
        each.producer_id, each.sequence = producer_id, sequence
    responses = records.stub.ProduceStream(iter(requests), timeout=TIMEOUT_S)
    assert [positions(next(responses)) for _ in range(4)] == [[(0, offset)] for offset in range(4)]
    with refused("GUARD_FAILED"):
        next(responses)
    assert values(records.read(topic)) == [b"1", b"2", b"3", b"4"]
