"""`kafka.sasl_plaintext`: SASL without TLS, on nodes with and without TLS on their other ports."""

import pytest
from confluent_kafka import KafkaError, Producer
from kio.schema.errors import ErrorCode

from quorumlog.testing.kafka import KafkaCluster
from tests.support.kafka.consumer_protocol import Member, described, settled
from tests.support.kafka.security import MECHANISMS, PASSWORD, first_error, send
from tests.support.kafka.wire import Wire, batch, creation, errors_of, production, roles
from tests.support.waiting import eventually


@pytest.fixture(scope="module", params=[False, True], ids=["without TLS", "with TLS"])
def cluster(request, tmp_path_factory):
    directory, settings = tmp_path_factory.mktemp("sasl"), {"kafka.sasl_plaintext": True}
    with KafkaCluster(directory, 3, settings=settings, tls=request.param) as made:
        client = made.client()
        client.grant("local", ["admin", "produce", "consume"])
        for name in ("t", "t-secret"):
            client.create_topic(name, 4)
        for name, scope in (
            ("alice", {"topics": ["t", "t-*-new"], "groups": ["g"]}),
            ("bob", {"topics": ["u"]}),
        ):
            client.set_password(name, PASSWORD)
            client.grant(name, ["produce", "consume", "admin"], **{"groups": ["g"]} | scope)
        made.wait_caught_up()
        made.log_text, made.has_tls = (directory / "n1.log").read_text, request.param
        yield made


def settings_of(cluster, mechanism="PLAIN", password=PASSWORD):
    login = {"sasl.mechanism": mechanism, "sasl.username": "alice", "sasl.password": password}
    return {"bootstrap.servers": cluster.bootstrap_servers, "security.protocol": "SASL_PLAINTEXT"} | login


def signed_in(cluster, node, user="alice"):
    wire = Wire(cluster.kafka_address(node))
    wire.call("SaslHandshake", 1, mechanism="PLAIN")
    assert not wire.call("SaslAuthenticate", 2, auth_bytes=f"\0{user}\0{PASSWORD}".encode()).error_code
    return wire


pytestmark = pytest.mark.slow


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_a_user_signs_in_and_has_only_its_grants(cluster, mechanism):
    producer = Producer(settings_of(cluster, mechanism))
    assert send(producer, "t") is None
    assert send(producer, "t-secret") == KafkaError.TOPIC_AUTHORIZATION_FAILED


def test_an_access_check_gives_the_decision_of_the_kafka_ports(cluster):
    checks = [cluster.client().check_access("consume", client="bob", topic=each) for each in ("u", "t")]
    assert [each.allowed for each in checks] == [True, False]


def test_nothing_is_served_without_the_password(cluster):
    assert first_error(settings_of(cluster, password="wrong")) == KafkaError._AUTHENTICATION
    with Wire(cluster.kafka_address("n1")) as wire:
        wire.send("Metadata", 12)
        assert wire.is_closed()


def test_a_follower_checks_grants_before_it_forwards(cluster):
    with signed_in(cluster, roles(cluster)[1]) as wire:
        assert errors_of(wire.call("CreateTopics", 7, topics=[creation("x")])) == {
            "topic_authorization_failed"
        }
        assert errors_of(wire.call("DeleteTopics", 5, topic_names=["t-secret"])) == {
            "topic_authorization_failed"
        }
        wire.create("t-forwarded-new")
        assert not errors_of(wire.call("DeleteTopics", 5, topic_names=["t-forwarded-new"]))
        wire.send("Produce", 9, **production("t-secret", batch(b"v")) | {"acks": 0})
        assert wire.is_closed()
    assert not any(cluster.client().end_offsets("t-secret").values())


def test_the_log_names_the_ports_that_need_no_password(cluster):
    warnings = [each for each in cluster.log_text().splitlines() if "kafka.listener: SASL" in each]
    assert len(warnings) == (0 if cluster.has_tls else 1)
    assert cluster.has_tls or all(
        f"{each}.listen" in warnings[0] for each in ("client", "wire", "http", "peer")
    )


def test_a_consumer_is_assigned_only_the_topics_of_its_grants(cluster):
    leader, client = cluster.wait_leader(), cluster.client()
    with signed_in(cluster, leader) as wire, signed_in(cluster, leader, "bob") as other:
        assert Member(wire, "other").join() == ErrorCode.group_authorization_failed
        assert Member(wire).join(subscribed_topic_names=["t-secret"]) == ErrorCode.topic_authorization_failed
        member = settled(wire, subscribed_topic_names=[], subscribed_topic_regex="t.*")
        (shown,) = described(other).members
        assert (shown.subscribed_topic_regex, shown.assignment.topic_partitions) == (None, ())
        grant = client.grant("alice", ["consume"], topics=["t-secret"])
        member.until(8).until(8)
        client.revoke(grant)
        member.until(4)
        client.set_quota("alice", max_members=1)
        eventually(lambda: Member(wire).join() == ErrorCode.group_max_size_reached)
