"""read() and read_many() at a replica that lags, or that throttles its client."""

import pytest

import quorumlog
from quorumlog import Client

pytestmark = pytest.mark.slow


def test_a_lagging_follower_obeys_the_consistency(cluster):
    follower_id = cluster.followers()[0]
    topic, writer = cluster.topic(), cluster.client()
    old = writer.append(topic, b"old")
    with Client(cluster.servers, request_timeout_ms=700) as reader:
        reader.read(topic, 0, from_node=follower_id, after=old)
        cluster.isolate(follower_id)
        new = writer.append(topic, b"new")
        for options in ({"after": new}, {"consistency": "linearizable", "after": old}):
            with pytest.raises(quorumlog.Unavailable):
                reader.read(topic, new.offset, from_node=follower_id, **options)
    with Client(cluster.servers) as reader:
        assert reader.read(topic, 0, from_node=follower_id).value == b"old"
        with pytest.raises(quorumlog.RecordNotYetReadable):
            reader.read(topic, new.offset, from_node=follower_id)
        assert reader.read(topic, new.offset, consistency="linearizable").value == b"new"
        # That read has advanced the session, which "committed" ignores.
        assert reader.read_many(topic, 0, 5, from_node=follower_id, consistency="committed").next_offset == 1


def test_a_quota_refuses_reads(cluster):
    follower_id = cluster.followers()[0]
    topic, client = cluster.topic(), cluster.client()
    written = client.append(topic, bytes(100_000))
    client.set_quota("*", consume_bytes_per_s=100)
    cluster.wait_caught_up()
    with Client(cluster.servers, request_timeout_ms=2_000) as reader:
        reader.read(topic, 0, from_node=follower_id, after=written)
        with pytest.raises(quorumlog.Busy):
            reader.read(topic, 0, from_node=follower_id)
