"""TLS, SASL and grants on the Kafka listener."""

import asyncio
import base64
import functools
import hashlib
import socket
import ssl
import struct
from concurrent.futures import wait
from contextlib import contextmanager
from dataclasses import dataclass

import aiokafka
import kafka
import pytest
from confluent_kafka import (
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic, OffsetSpec

from quorumlog.client import Client
from quorumlog.proto.batch import Record
from quorumlog.proto.kafka.records import prefix
from quorumlog.raft.network.acceptor import HANDSHAKE_TIMEOUT_S
from tests.support.certificates import TestAuthority
from tests.support.kafka.security import MECHANISMS, PASSWORD, WAIT_S, first_error, send
from tests.support.kafka.wire import Closed, Wire
from tests.support.kafka_batches import kafka_batch
from tests.support.nodes import NodeCluster, free_ports


@dataclass
class Secured:
    address: str
    authority: TestAuthority
    admin: Client

    @property
    def ca(self):
        return str(self.authority.client("observer").ca)

    def as_user(self, user, mechanism="SCRAM-SHA-256", password=PASSWORD):
        login = {"sasl.mechanism": mechanism, "sasl.username": user, "sasl.password": password}
        return self.anonymous() | login | {"security.protocol": "SASL_SSL"}

    def python_options(self, user, mechanism):
        """For kafka-python and aiokafka."""
        return {
            "bootstrap_servers": self.address,
            "security_protocol": "SASL_SSL",
            "ssl_context": ssl.create_default_context(cafile=self.ca),
            "sasl_mechanism": mechanism,
            "sasl_plain_username": user,
            "sasl_plain_password": PASSWORD,
        }

    def certified(self, name):
        tls = self.authority.client(name)
        return self.anonymous() | {
            "ssl.certificate.location": str(tls.cert),
            "ssl.key.location": str(tls.key),
        }

    def anonymous(self):
        return {"bootstrap.servers": self.address, "security.protocol": "SSL", "ssl.ca.location": self.ca}

    def user(self, name, roles, **scope):
        self.admin.set_password(name, PASSWORD)
        return self.admin.grant(name, roles, **scope)


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    directory = tmp_path_factory.mktemp("secured")
    authority = TestAuthority(directory / "authority")
    address, login = (f"127.0.0.1:{port}" for port in free_ports(2))
    settings = {"kafka.listen": address, "login.listen": login, "kafka.auto_create_topics": True}
    with NodeCluster(directory / "nodes", 1, settings, authority=authority) as cluster:
        cluster.start()
        cluster.wait_for_leader()
        with Client(cluster.bootstrap_servers, tls=authority.client("observer")) as admin:
            admin.grant("observer", ["admin", "produce", "consume"])
            for name in ("orders", "secret"):
                admin.create_topic(name)
            made = Secured(address, authority, admin)
            made.user("alice", ["produce", "consume"], topics=["orders", "new"], groups=["alice-*"])
            yield made
        assert "Traceback" not in cluster["n1"].log_text()
        assert PASSWORD not in cluster["n1"].log_text()


@contextmanager
def consuming(config, group):
    consumer = Consumer(config | {"group.id": group, "auto.offset.reset": "earliest"})
    try:
        yield consumer
    finally:
        consumer.close()


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_each_client_signs_in_with_each_mechanism(secured, mechanism):
    value = mechanism.encode()
    assert send(Producer(secured.as_user("alice", mechanism)), "orders", value) is None
    options = secured.python_options("alice", mechanism)
    producer = kafka.KafkaProducer(**options)
    offset = producer.send("orders", value).get(WAIT_S).offset
    producer.close()

    async def read():
        async with aiokafka.AIOKafkaConsumer(**options) as consumer:
            consumer.assign([partition := aiokafka.TopicPartition("orders", 0)])
            consumer.seek(partition, offset - 1)
            return [(await consumer.getone()).value for _ in range(2)]

    assert asyncio.run(read()) == [value, value]


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_a_wrong_password_and_an_unknown_user_get_the_same_refusal(secured, mechanism):
    for config in (secured.as_user("alice", mechanism, "wrong"), secured.as_user("mallory", mechanism)):
        error = first_error(config)
        assert error.code() == KafkaError._AUTHENTICATION
        assert "wrong user, password or token" in error.str()


@pytest.mark.long
@pytest.mark.parametrize("mechanism", MECHANISMS[:2])
async def test_clients_that_start_together_all_sign_in(secured, mechanism, monkeypatch):
    # The clients share this process. On a busy machine, deriving 150 keys outlasts the time to sign in.
    monkeypatch.setattr(hashlib, "pbkdf2_hmac", functools.cache(hashlib.pbkdf2_hmac))
    options = secured.python_options("alice", mechanism)
    clients = [aiokafka.AIOKafkaClient(**options) for _ in range(150)]
    outcomes = await asyncio.gather(*(each.bootstrap() for each in clients), return_exceptions=True)
    await asyncio.gather(*(each.close() for each in clients))
    assert set(outcomes) == {None}


@pytest.mark.long
def test_a_client_has_more_time_for_its_handshake_than_a_peer(secured):
    host, port = secured.address.split(":")
    with socket.create_connection((host, int(port)), HANDSHAKE_TIMEOUT_S + 0.5) as plain:
        with pytest.raises(TimeoutError):
            plain.recv(1)
        with ssl.create_default_context(cafile=secured.ca).wrap_socket(plain, server_hostname=host) as tls:
            assert tls.getpeercert()


def test_a_token_is_a_password(secured):
    token = secured.admin.issue_token("robot")
    secured.admin.grant("robot", ["produce"], topics=["orders"])
    assert send(Producer(secured.as_user("robot", "PLAIN", token)), "orders") is None


def test_a_certificate_identifies_a_client_and_none_is_nobody(secured):
    secured.admin.grant("billing", ["produce"], topics=["orders"])
    producer = Producer(secured.certified("billing"))
    assert [send(producer, "orders"), send(producer, "secret")] == [
        None,
        KafkaError.TOPIC_AUTHORIZATION_FAILED,
    ]
    with pytest.raises(KafkaException):
        Producer(secured.anonymous()).list_topics(timeout=1)


def test_grants_cover_topics_groups_and_admin_calls(secured):
    alice = secured.as_user("alice")
    producer, admin = Producer(alice), AdminClient(alice)
    assert send(producer, "orders") is None
    assert {send(producer, name) for name in ("secret", "new")} == {KafkaError.TOPIC_AUTHORIZATION_FAILED}
    assert set(admin.list_topics(timeout=WAIT_S).topics) == {"orders"}
    calls = [*admin.create_topics([NewTopic("new", 1)]).values(), *admin.delete_topics(["orders"]).values()]
    wait(calls, WAIT_S)
    assert {each.exception(0).args[0].code() for each in calls} == {KafkaError.TOPIC_AUTHORIZATION_FAILED}
    with consuming(alice, "other") as consumer:
        consumer.subscribe(["orders"])
        assert consumer.poll(WAIT_S).error().code() == KafkaError.GROUP_AUTHORIZATION_FAILED
    with consuming(alice, "alice-1") as consumer:
        with pytest.raises(KafkaException, match="TOPIC_AUTHORIZATION_FAILED"):
            consumer.commit(offsets=[TopicPartition("secret", 0, 0)], asynchronous=False)
        consumer.subscribe(["orders"])
        assert consumer.poll(WAIT_S).error() is None
        assert [each.identity for each in secured.admin.describe_group("alice-1").members] == ["alice"]


def test_a_lag_monitor_needs_only_describe(secured):
    secured.user("monitor", ["describe"], topics=["orders"], groups=["watched"])
    assert send(Producer(secured.as_user("alice")), "orders") is None
    for name in ("watched", "unwatched"):
        with consuming(secured.certified("observer"), name) as consumer:
            consumer.commit(
                offsets=[TopicPartition(each, 0, 0) for each in ("orders", "secret")], asynchronous=False
            )
    monitor, place = AdminClient(secured.as_user("monitor")), TopicPartition("orders", 0)

    def result(futures):
        (future,) = futures.values()
        return future.result(WAIT_S)

    assert set(monitor.list_topics(timeout=WAIT_S).topics) == {"orders"}
    assert [each.group_id for each in monitor.list_consumer_groups().result(WAIT_S).valid] == ["watched"]
    assert result(monitor.describe_consumer_groups(["watched"])).members == []
    assert "retention.ms" in result(monitor.describe_configs([ConfigResource("topic", "orders")]))
    committed = result(monitor.list_consumer_group_offsets([ConsumerGroupTopicPartitions("watched")]))
    assert [(each.topic, each.offset) for each in committed.topic_partitions] == [("orders", 0)]
    end = result(monitor.list_offsets({place: OffsetSpec.latest()})).offset
    assert end == secured.admin.end_offsets("orders")[0]
    with consuming(secured.as_user("monitor"), "watched") as consumer:
        consumer.assign([place])
        assert consumer.poll(WAIT_S).error().code() == KafkaError.TOPIC_AUTHORIZATION_FAILED


def test_a_group_reveals_no_topic_without_a_grant(secured):
    """A member subscribes to a topic that it may not read, and assigns that to itself."""
    name = struct.pack(">h6s", 6, b"secret")
    metadata, assignment = (
        struct.pack(">hi", 0, 1) + name,
        struct.pack(">hi", 0, 1) + name + struct.pack(">ii", 1, 0),
    )
    with Wire(secured.address, tls=ssl.create_default_context(cafile=secured.ca)) as wire:
        wire.call("SaslHandshake", 1, mechanism="PLAIN")
        wire.call("SaslAuthenticate", 1, auth_bytes=f"\0alice\0{PASSWORD}".encode())
        protocols = [{"name": "range", "metadata": metadata}]
        joined = wire.call(
            "JoinGroup",
            0,
            group_id="alice-2",
            session_timeout=30_000,
            protocol_type="consumer",
            protocols=protocols,
        )
        member = {"group_id": "alice-2", "generation_id": joined.generation_id, "member_id": joined.member_id}
        assignments = [{"member_id": joined.member_id, "assignment": assignment}]
        assert wire.call("SyncGroup", 0, assignments=assignments, **member).assignment == assignment
        (described,) = wire.call("DescribeGroups", 0, groups=["alice-2"]).groups[0].members
    assert (described.member_metadata, described.member_assignment) == (b"", b"")
    assert secured.admin.describe_group("alice-2").partitions == ()


def test_a_revoked_grant_and_a_deleted_user_count_on_an_open_connection(secured):
    grant = secured.user("bob", ["produce"], topics=["orders"])
    reading = secured.admin.grant("bob", ["consume"], topics=["orders"])
    with Wire(secured.address, tls=ssl.create_default_context(cafile=secured.ca)) as wire:
        wire.call("SaslHandshake", 1, mechanism="PLAIN")
        assert not wire.call("SaslAuthenticate", 1, auth_bytes=f"\0bob\0{PASSWORD}".encode()).error_code
        header, body = kafka_batch([Record(b"value")])
        batch = prefix(0, len(body), header.body_crc32c) + body
        assert not wire.produce("orders", batch).error_code
        secured.admin.revoke(grant)
        assert wire.produce("orders", batch).error_code == KafkaError.TOPIC_AUTHORIZATION_FAILED
        poll = {"offset": wire.fetch("orders").high_watermark, "max_wait": 20, "min_bytes": 1}
        assert not wire.fetch("orders", **poll).error_code
        secured.admin.revoke(reading)
        assert wire.fetch("orders", **poll).error_code == KafkaError.TOPIC_AUTHORIZATION_FAILED
        secured.admin.delete_user("bob")
        with pytest.raises(Closed):
            wire.fetch("orders")


def test_an_unknown_user_has_a_stable_salt(secured):
    def challenge(user):
        context = ssl.create_default_context(cafile=secured.ca)
        with Wire(secured.address, tls=context) as wire:
            wire.call("SaslHandshake", 1, mechanism="SCRAM-SHA-256")
            response = wire.call("SaslAuthenticate", 1, auth_bytes=b"n,,n=%s,r=nonce" % user)
        _, salt, iterations = (each[2:] for each in response.auth_bytes.split(b","))
        return base64.b64decode(salt), iterations

    real, unknown = challenge(b"alice"), challenge(b"nobody")
    assert unknown == challenge(b"nobody") != challenge(b"no-one")
    assert (len(unknown[0]), unknown[1]) == (len(real[0]), real[1])
