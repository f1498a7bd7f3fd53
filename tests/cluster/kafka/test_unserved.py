"""A client that asks for a missing feature gets an error, and the node logs it."""

import struct
from contextlib import closing

import confluent_kafka
import pytest
from confluent_kafka import KafkaError, KafkaException, admin
from kio.schema.errors import ErrorCode

from quorumlog.testing.kafka import KafkaCluster
from tests.support.kafka.clients import TIMEOUT_S
from tests.support.kafka.wire import Wire, errors_of, framed
from tests.support.waiting import eventually


def ask_in_old_format(servers, key, version, fields):
    """kio has no classes for these versions."""
    with Wire(servers) as wire:
        wire.socket.sendall(framed(struct.pack(">hhih3s", key, version, 1, 3, b"old") + fields))
        return wire.receive_frame()[4:]


TOPIC = struct.pack(">ih1sii", 1, 1, b"t", 1, 0)  # with its partition 0


@pytest.mark.parametrize("version", range(3))
def test_an_old_produce_gets_an_error_for_each_partition(quorumlog_kafka, version):
    request = struct.pack(">hi", 1, 1_000) + TOPIC + struct.pack(">i", 0)
    result = struct.pack(">hq", ErrorCode.unsupported_for_message_format, -1)
    ends = [b"", bytes(4), b"\xff" * 8 + bytes(4)]
    assert ask_in_old_format(quorumlog_kafka.bootstrap_servers, 0, version, request) == (
        TOPIC + result + ends[version]
    )


@pytest.mark.parametrize("version", range(4))
def test_an_old_fetch_gets_an_error_for_each_partition(quorumlog_kafka, version):
    request = struct.pack(">iii", -1, 0, 1) + bytes(4 if version == 3 else 0) + TOPIC + bytes(12)
    result = TOPIC + struct.pack(">hqi", ErrorCode.unsupported_version, 0, 0)
    assert ask_in_old_format(quorumlog_kafka.bootstrap_servers, 1, version, request) == (
        bytes(4 if version else 0) + result
    )


def test_an_old_list_offsets_gets_an_error_for_each_partition(quorumlog_kafka):
    request = struct.pack(">i", -1) + TOPIC + struct.pack(">qi", -2, 1)
    result = TOPIC + struct.pack(">hi", ErrorCode.unsupported_version, 0)
    assert ask_in_old_format(quorumlog_kafka.bootstrap_servers, 2, 0, request) == result


def test_a_share_consumer_gets_an_error(quorumlog_kafka):
    settings = {"bootstrap.servers": quorumlog_kafka.bootstrap_servers, "group.id": "g", "log_level": 0}
    with closing(confluent_kafka.ShareConsumer(settings)) as consumer:
        consumer.subscribe([quorumlog_kafka.topic()])
        with pytest.raises(KafkaException) as raised:
            eventually(lambda: len(consumer.poll(0.1)), "an error")
    assert raised.value.args[0].fatal()


def test_an_acl_change_gets_an_error(quorumlog_kafka):
    client = admin.AdminClient({"bootstrap.servers": quorumlog_kafka.bootstrap_servers})
    topic = admin.ResourceType.TOPIC, "t", admin.ResourcePatternType.LITERAL
    binding = admin.AclBinding(*topic, "User:a", "*", admin.AclOperation.READ, admin.AclPermissionType.ALLOW)
    with pytest.raises(KafkaException) as raised:
        client.create_acls([binding])[binding].result(TIMEOUT_S)
    assert raised.value.args[0].code() == KafkaError.SECURITY_DISABLED


@pytest.mark.long
def test_each_missing_feature_is_logged_once_with_a_client_id(tmp_path):
    with KafkaCluster(tmp_path, 1) as cluster:
        for _ in range(3):
            with Wire(cluster.bootstrap_servers, "sharing") as wire:
                assert errors_of(wire.call("ShareGroupHeartbeat", 1, group_id="g")) == {"unsupported_version"}
            with Wire(cluster.bootstrap_servers, "electing") as wire:
                wire.send("ElectLeaders", 2)
                assert wire.is_closed()
            ask_in_old_format(cluster.bootstrap_servers, 0, 2, struct.pack(">hii", 1, 1_000, 0))
        (log,) = tmp_path.glob("n1*.log")
        assert [log.read_text().count(f"'{each}'") for each in ("sharing", "electing", "old")] == [1, 1, 1]
