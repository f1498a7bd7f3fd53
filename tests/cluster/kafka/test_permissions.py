"""Every row of the API table checks its permission, and counts against the request quota.

A new row is tested as one that changes something and is throttled, until the sets below say otherwise.
"""

import ssl
import time
from functools import cache
from types import SimpleNamespace
from uuid import uuid4

import pytest

from quorumlog.client import Client
from quorumlog.node.kafka.apis import APIS
from quorumlog.node.security.access import PERMISSIONS
from quorumlog.proto.identity import DESCRIBE, ROLES
from tests.support.certificates import TestAuthority
from tests.support.kafka.transactional import Transactional
from tests.support.kafka.versions import ERRORS, NAMED, values_for, versions
from tests.support.kafka.wire import (
    BROKER_RESOURCE,
    Wire,
    batch,
    errors_of,
    filled,
    message_class,
    production,
)
from tests.support.nodes import NodeCluster, free_ports
from tests.support.waiting import eventually

BEFORE_SIGN_IN = {"ApiVersions", "SaslHandshake", "SaslAuthenticate"}
WITHOUT_GRANT = BEFORE_SIGN_IN | {"DescribeCluster"}  # as in Kafka, every client may list the brokers
HEARTBEATS = {"Heartbeat", "ConsumerGroupHeartbeat", "ShareGroupHeartbeat"}
UNTHROTTLED = BEFORE_SIGN_IN | HEARTBEATS | {"JoinGroup", "SyncGroup"}
ACLS = {"DescribeAcls", "CreateAcls", "DeleteAcls"}  # all are refused
FILTERED = {"ListGroups", "ListConfigResources"}  # may omit names in place of an error
READ_ONLY = (
    FILTERED
    | ACLS
    | {
        "ConsumerGroupDescribe",
        "DescribeConfigs",
        "DescribeGroups",
        "DescribeLogDirs",
        "DescribeQuorum",
        "DescribeTopicPartitions",
        "FindCoordinator",
        "ListOffsets",
        "ListPartitionReassignments",
        "Metadata",
        "OffsetFetch",
        "OffsetForLeaderEpoch",
    }
)
# Any scope of a grant suffices for these.
UNSCOPED = ACLS | {
    "DescribeLogDirs",
    "DescribeQuorum",
    "InitProducerId",
    "ListPartitionReassignments",
}
GUARDED = sorted(NAMED.keys() - WITHOUT_GRANT)
SECRET = "confidential"


class Node:
    """Each role is granted to the client of its name. `nobody` has no grant, and `outsider` another scope."""

    def __init__(self, address, authority, admin, directory):
        self.admin, self.directory = admin, directory
        self._address, self._authority = address, authority

    def wire(self, who):
        return Wire(self._address, tls=_context(self._authority, who))

    def fill(self, name):
        """Create a topic with a record, and a group of the same name with an offset in it."""
        with self.wire("observer") as wire:
            topic = wire.create(name)
            assert not wire.produce(name, batch(SECRET.encode())).error_code
            assert not errors_of(ask(wire, "OffsetCommit", topic, committed_offset=0))
        return topic

    def state(self, name):
        return self.admin.list_topics(), self.admin.list_groups(), self.admin.describe_group(name)


@cache
def _context(authority, who):
    tls = authority.client(who)
    context = ssl.create_default_context(cafile=tls.ca)
    context.load_cert_chain(tls.cert, tls.key)
    return context


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    directory = tmp_path_factory.mktemp("permissions")
    authority, address = TestAuthority(directory / "authority"), f"127.0.0.1:{free_ports(1)[0]}"
    settings = {"kafka.listen": address, "kafka.auto_create_topics": True}
    with NodeCluster(directory / "nodes", 1, settings, authority=authority) as cluster:
        cluster.start()
        cluster.wait_for_leader()
        with Client(cluster.bootstrap_servers, tls=authority.client("observer")) as admin:
            admin.grant("observer", ROLES)
            for role in ROLES:
                admin.grant(role, [role])
            admin.grant("outsider", ROLES, topics=["other"], groups=["other"])
            admin.grant("limited", ROLES)
            yield Node(address, authority, admin, directory)
        assert "Traceback" not in cluster["n1"].log_text()


@pytest.fixture
def topic(node):
    return node.fill(uuid4().hex)


def ask(wire, api, topic, version=None, **values):
    """Send a request about the topic and the group of its name, by default in the highest version."""
    version, name = NAMED[api].highest if version is None else version, topic.name
    usual = {"group_id": name, "key": name, "coordinator_keys": [name], "groups_names": [name]}
    usual |= {"committed_offset": 1, "offset": 1, "partition_max_bytes": 1024}
    if api == "DescribeGroups":
        usual["groups"] = [name]
    usual["group_ids"] = [name]
    kind = message_class(api, version, "Request")
    return wire.call(api, version, **filled(kind, values_for(api, topic) | usual | values))


def oldest_and_newest(api):
    # kio lacks older versions of CreateTopics, and those of DescribeLogDirs have no error code.
    return {{"CreateTopics": 2, "DescribeLogDirs": 3}.get(api, versions(api)[0]), NAMED[api].highest}


def is_denied(response):
    errors = errors_of(response)
    return bool(errors) and all(each.endswith("_authorization_failed") for each in errors)


def roles_for(api):
    return PERMISSIONS[NAMED[api].permission].roles - {DESCRIBE} | ({DESCRIBE} if api in READ_ONLY else set())


def test_the_table_documents_what_describe_and_strangers_may_call():
    assert {api.name for api in APIS.values() if api.permission is None} == BEFORE_SIGN_IN
    assert [api for api in GUARDED if PERMISSIONS[NAMED[api].permission].roles != roles_for(api)] == []


@pytest.mark.parametrize("api", GUARDED)
def test_without_the_permission_a_request_reveals_and_changes_nothing(node, topic, api):
    before = node.state(topic.name)
    for who in ["nobody", *sorted({*ROLES} - roles_for(api)), *([] if api in UNSCOPED else ["outsider"])]:
        with node.wire(who) as wire:
            for version in oldest_and_newest(api):
                response = ask(wire, api, topic, version)
                shown = str(response)
                assert topic.name not in shown if api in FILTERED else is_denied(response), (who, response)
                assert SECRET not in shown
                assert str(node.directory) not in shown
    assert node.state(topic.name) == before


@pytest.mark.parametrize("api", sorted(NAMED.keys() - BEFORE_SIGN_IN))
def test_a_response_is_the_same_whether_or_not_a_forbidden_name_exists(node, api):
    named = SimpleNamespace(name=uuid4().hex, topic_id=None)
    with node.wire("nobody") as wire:
        before = [ask(wire, api, named, version) for version in oldest_and_newest(api)]
        node.fill(named.name)
        assert [ask(wire, api, named, version) for version in oldest_and_newest(api)] == before


@pytest.mark.parametrize("api", ["Metadata", "Fetch", "DeleteTopics"])
def test_a_topic_id_does_not_reveal_the_name(node, topic, api):
    with node.wire("nobody") as wire:
        assert topic.name not in str(ask(wire, api, topic, name=None))


@pytest.mark.parametrize("api", GUARDED)
def test_each_documented_role_suffices(node, api):
    for role in sorted(roles_for(api)):
        topic = node.fill(uuid4().hex)
        with node.wire("observer" if api in ("AddOffsetsToTxn", "TxnOffsetCommit") else role) as wire:
            response = ask(wire, api, topic)
        exists = {"group_id_not_found"} if api != "ConsumerGroupDescribe" else set()  # as a classic group
        assert errors_of(response) == ERRORS.get(api, set()) - exists, (role, response)
        assert (SECRET in str(response)) == (api == "Fetch")
        assert api not in FILTERED or topic.name in str(response)


@pytest.mark.parametrize("who", ["nobody", DESCRIBE])
def test_the_brokers_configs_need_a_grant(node, topic, who):
    with node.wire(who) as wire:
        described = ask(wire, "DescribeConfigs", topic, resource_type=BROKER_RESOURCE, resource_name="1")
        listed = ask(wire, "ListConfigResources", topic, resource_types=[BROKER_RESOURCE])
    assert is_denied(described) == (who == "nobody")
    assert bool(described.results[0].configs) == bool(listed.config_resources) == (who == DESCRIBE)


def test_describe_creates_no_topic_by_asking_for_it(node):
    with node.wire(DESCRIBE) as wire:
        assert errors_of(wire.call("Metadata", 12, topics=[{"name": "new"}], allow_auto_topic_creation=True))
    assert "new" not in [each.name for each in node.admin.list_topics()]


@pytest.mark.parametrize("api", ["OffsetCommit", "OffsetDelete"])
def test_describe_does_not_extend_a_consumers_grant_to_other_topics(node, topic, api):
    node.admin.grant("both", [DESCRIBE])
    node.admin.grant("both", ["consume"], topics=["other"], groups=[topic.name])
    with node.wire("both") as wire:
        assert errors_of(ask(wire, api, topic)) == {"topic_authorization_failed"}


def test_a_transaction_needs_its_id_its_topics_and_its_group(node, topic):
    name, denied = topic.name, "transactional_id_authorization_failed"
    node.admin.grant("job", ["produce"], topics=[name], producers=[name])
    with node.wire("job") as wire, node.wire("produce") as stranger:
        assert errors_of(wire.call("InitProducerId", 4, transactional_id="other")) == {denied}
        producer = Transactional(wire, name)
        assert producer.add("other")[0].name == "topic_authorization_failed"
        assert producer.add_group(name).name == "group_authorization_failed"
        node.admin.grant("job", ["consume"], topics=["other"], groups=[name])
        assert producer.add_group(name) == 0
        assert producer.send_offset(name, name, 1).name == "topic_authorization_failed"
        producer.write(name, b"a")
        producer.wire = stranger  # it may write to the topic, but the id belongs to another client
        assert {
            code.name for code in (producer.produce(name, b"b"), producer.end(True), producer.init())
        } == {denied}
        producer.wire = wire
        producer.commit()


def test_a_commit_is_authorized_before_it_reaches_a_member(node, topic):
    with node.wire(DESCRIBE) as wire:
        assert is_denied(
            ask(wire, "OffsetCommit", topic, member_id="member", generation_id_or_member_epoch=1)
        )


@pytest.mark.parametrize("api", NAMED)
def test_a_request_counts_against_the_quota(node, api):
    def uses_up_the_quota():
        node.admin.set_quota("limited", requests_per_s=1)  # which also clears the client's debt
        with node.wire("limited") as wire, node.wire("limited") as probe:
            wire.call(api, NAMED[api].highest, acks=1)
            return bool(probe.call("Metadata", 12, topics=[]).throttle_time)

    # A stall of a second between the two requests refills the quota.
    assert any(uses_up_the_quota() for _ in range(3)) == (api not in UNTHROTTLED)


@pytest.mark.parametrize("count", [5, 60], ids=["small backlog", "reading is paused"])
def test_throttled_writes_with_acks_0_outlive_their_tls_connection(node, topic, count):
    node.admin.set_quota("produce", produce_bytes_per_s=200_000)
    try:
        with node.wire("produce") as wire:
            wire.produce(topic.name, batch(bytes(300_000)))
        with node.wire("produce") as wire:
            wire.call("ApiVersions", 0)
            for _ in range(count):
                wire.send("Produce", 9, **production(topic.name, batch(bytes(3_000))) | {"acks": 0})
                time.sleep(0.002)
        eventually(lambda: node.admin.end_offsets(topic.name)[0] == 2 + count)
    finally:
        node.admin.set_quota("produce")


def test_a_consumer_that_has_waited_is_served_although_another_was_quicker(node, topic):
    with node.wire("observer") as wire:
        wire.produce(topic.name, batch(bytes(150_000)))
    node.admin.set_quota("consume", consume_bytes_per_s=200_000)
    try:
        with node.wire("consume") as quick, node.wire("consume") as slow:
            served = [bool(wire.fetch(topic.name, 1).records) for wire in (quick, quick, slow, quick, slow)]
        assert served[-2:] == [True, True]
    finally:
        node.admin.set_quota("consume")
