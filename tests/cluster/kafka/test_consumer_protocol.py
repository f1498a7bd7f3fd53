"""ConsumerGroupHeartbeat and ConsumerGroupDescribe (KIP-848), request by request."""

from __future__ import annotations

import pytest
from kio.schema.errors import ErrorCode

from quorumlog.client import InvalidRequest
from quorumlog.testing.kafka import KafkaCluster
from tests.support.kafka.consumer_protocol import GROUP, Member, described, settled
from tests.support.kafka.transactional import Transactional
from tests.support.kafka.wire import Wire, batch, errors_of, roles
from tests.support.nodes import NodeCluster
from tests.support.waiting import eventually
from tests.support.web import fetch


def joined(wire, **fields):
    member = Member(wire, **fields)
    assert member.join() == ErrorCode.none
    return member


def is_moving(wire):
    return any(each.assignment != each.target_assignment for each in described(wire).members)


@pytest.fixture
def wire(quorumlog_kafka):
    with Wire(quorumlog_kafka.bootstrap_servers) as connection:
        connection.create("t", 4)
        yield connection
        for each in connection.call("ListGroups", 5, types_filter=["consumer"]).groups:
            members = [{"member_id": x.member_id} for x in described(connection, each.group_id).members]
            assert not errors_of(connection.call("LeaveGroup", 5, group_id=each.group_id, members=members))


def test_a_partition_moves_only_after_its_owner_has_revoked_it(wire):
    first, second = settled(wire), joined(wire)
    owned, epoch = first.assigned, first.epoch
    first.until(2, reports=False)
    assert first.beat() == first.beat(owned) == second.beat({}) == ErrorCode.none
    assert (first.epoch, first.count, second.count) == (epoch, 2, 0)
    assert described(wire).group_state == "Reconciling"
    assert first.commit(1) == set(), "it may commit while it revokes"
    # librdkafka takes the interval for a timeout, which a heartbeat behind a slow commit must not exceed.
    assert [each.response.heartbeat_interval.total_seconds() for each in (first, second)] == [5, 1]

    assert first.beat(first.assigned) == second.beat() == ErrorCode.none
    assert first.epoch > epoch
    ((mine,), (theirs,)) = first.assigned.values(), second.assigned.values()
    assert sorted(mine + theirs) == [0, 1, 2, 3]
    eventually(lambda: described(wire).group_state == "Stable")
    assert second.leave() == ErrorCode.none
    assert second.response.member_epoch == -1
    first.until(4)


def test_a_partition_that_a_member_may_be_about_to_take_is_not_released(wire):
    first = joined(wire).until(4, reports=False)
    second = joined(wire)
    eventually(lambda: is_moving(wire))
    assert first.beat({}) == second.beat({}) == ErrorCode.none  # as after a failover, before its callback
    assert (first.count, second.count) == (4, 0)
    first.until(2).until(2)
    second.until(2)


def test_a_revocation_whose_next_owner_leaves_ends_in_a_new_assignment(wire):
    first, second = settled(wire), joined(wire)
    epoch = first.until(2, reports=False).epoch
    second.leave()
    assert (first.beat(), first.count) == (ErrorCode.none, 2)
    assert first.until(4).epoch > epoch


def test_epochs_fence_a_member_unless_only_responses_were_lost(wire):
    first, second = settled(wire), joined(wire)
    owned, old = first.assigned, first.epoch
    kept = first.until(2, reports=False).assigned
    assert first.beat(kept) == ErrorCode.none
    assert first.beat(kept, member_epoch=first.epoch + 1) == ErrorCode.fenced_member_epoch
    assert first.beat(owned, member_epoch=old) == ErrorCode.fenced_member_epoch
    assert first.beat(member_epoch=old - 1) == ErrorCode.fenced_member_epoch
    assert first.beat(member_epoch=old) == ErrorCode.none
    second.leave()
    eventually(lambda: first.beat(kept, member_epoch=old) == ErrorCode.none and first.count == 4)
    assert first.beat(kept, member_epoch=old) == ErrorCode.none
    assert first.beat(member_id="other") == ErrorCode.unknown_member_id
    assert first.beat(group_id="other") == ErrorCode.group_id_not_found
    epoch = first.epoch
    assert (first.join(), first.count) == (ErrorCode.none, 4)
    assert first.epoch > epoch


def test_offsets_need_a_valid_epoch_and_none_is_set_by_the_assignment(wire):
    member = settled(wire)
    assert member.fetch_offset() == -1
    assert member.commit(7) == set()
    assert member.commit(8, generation_id_or_member_epoch=member.epoch - 1) == {"stale_member_epoch"}
    assert member.commit(8, member_id="other") == {"unknown_member_id"}
    assert member.commit(8, member_id="", generation_id_or_member_epoch=-1) == {"unknown_member_id"}
    assert member.commit(8, version=8) == {"unsupported_version"}
    assert member.fetch_offset(member_epoch=member.epoch - 1) == ErrorCode.stale_member_epoch
    assert member.fetch_offset(member_id="other") == ErrorCode.unknown_member_id
    assert member.fetch_offset() == member.fetch_offset(member_id=None, member_epoch=-1) == 7
    topics = [{"name": "t", "partitions": [{"partition_index": 0}]}]
    response = wire.call("OffsetDelete", 0, group_id=GROUP, topics=topics)
    assert errors_of(response) == {"group_subscribed_to_topic"}
    assert errors_of(wire.call("DeleteGroups", 2, groups_names=[GROUP])) == {"non_empty_group"}


def test_a_transaction_commits_offsets_only_with_a_valid_epoch(wire):
    member = settled(wire)
    opened = wire.call("InitProducerId", 4, transactional_id="tx", transaction_timeout=60_000)
    sender = {"transactional_id": "tx", "producer_id": opened.producer_id}
    sender["producer_epoch"] = opened.producer_epoch
    assert not errors_of(wire.call("AddOffsetsToTxn", 3, group_id=GROUP, **sender))

    def stage(member_id, epoch):
        topics = [{"name": "t", "partitions": [{"partition_index": 0, "committed_offset": 3}]}]
        fields = {
            "group_id": GROUP,
            "member_id": member_id,
            "generation_id_or_member_epoch": epoch,
            "topics": topics,
        }
        return errors_of(wire.call("TxnOffsetCommit", 3, **sender | fields))

    assert stage(member.id, member.epoch - 1) == {"illegal_generation"}
    assert stage("other", member.epoch) == {"unknown_member_id"}
    assert stage(member.id, member.epoch) == set()
    assert member.fetch_offset() == -1
    assert not errors_of(wire.call("EndTxn", 3, committed=True, **sender))
    assert member.fetch_offset() == 3


def rebalanced(wire):
    """Return a member that has released two of four partitions, its earlier epoch, and their new owner."""
    first, second = settled(wire), joined(wire)
    epoch = first.epoch
    assert first.until(2).until(2).epoch > epoch
    return first, epoch, second.until(2).until(2)


def committable(member, epoch):
    """Return the partitions that a member can commit with an epoch, directly and in a transaction alike."""
    sender, accepted = Transactional(member.wire), []
    assert sender.add_group(GROUP) == 0
    for each in range(4):
        errors = member.commit(1, partitions=[each], generation_id_or_member_epoch=epoch)
        code = sender.send_offset(
            GROUP, "t", 1, each, member_id=member.id, generation_id_or_member_epoch=epoch
        )
        assert (errors, code) in ((set(), 0), ({"stale_member_epoch"}, ErrorCode.illegal_generation))
        if not errors:
            accepted.append(each)
    sender.commit()
    return accepted


def test_an_older_epoch_commits_only_the_partitions_that_were_kept_since(wire):
    first, old, second = rebalanced(wire)
    (kept,) = first.assigned.values()
    assert committable(first, old) == kept
    assert committable(first, old - 1) == committable(first, first.epoch + 1) == []
    assert first.commit(2, partitions=range(4), generation_id_or_member_epoch=old) == {"stale_member_epoch"}

    second.leave()  # the others return, but were processed elsewhere meanwhile
    regained = first.until(4).until(4).epoch
    assert committable(first, old) == kept
    assert first.join() == ErrorCode.none  # it has lost all of them
    assert committable(first, regained) == []
    assert committable(first, first.epoch) == [0, 1, 2, 3]


def test_an_older_epoch_stays_valid_under_a_new_leader(quorumlog_kafka_cluster):
    cluster = quorumlog_kafka_cluster
    leader, follower = roles(cluster)
    with Wire(cluster.kafka_address(leader)) as wire:
        wire.create("t", 4)
        first, old, _ = rebalanced(wire)
    cluster.client().transfer_leadership(follower)
    with Wire(cluster.kafka_address(follower)) as first.wire:
        eventually(lambda: not first.commit(0))
        assert [committable(first, old)] == list(first.assigned.values())


def test_assignment_epochs_survive_a_snapshot(tmp_path):
    with NodeCluster(tmp_path, 1, {"log.segment_entries": 2}, kafka=True) as cluster:
        address = cluster["n1"].addresses.kafka
        cluster.start()
        cluster.wait_for_leader()
        with Wire(address) as wire:
            wire.create("t", 4)
            first, old, _ = rebalanced(wire)
            for _ in range(6):
                wire.produce("t", batch(bytes(100_000)))
        cluster.stop()
        cluster.start()
        cluster.wait_for_leader()
        with Wire(address) as first.wire:
            eventually(lambda: not first.commit(0))
            assert [committable(first, old)] == list(first.assigned.values())


def test_a_static_member_keeps_its_partitions_through_a_restart(wire):
    old, other = settled(wire, instance_id="one"), joined(wire)
    old.until(2).until(2)
    epoch, new = other.until(2).epoch, Member(wire, instance_id="one")
    assert new.join() == ErrorCode.unreleased_instance_id
    assert old.leave(-2) == ErrorCode.none
    assert old.commit(1) == {"stale_member_epoch"}
    assert new.join() == ErrorCode.none
    assert new.assigned == old.assigned
    assert old.beat(instance_id="one") == ErrorCode.fenced_instance_id
    assert old.beat() == ErrorCode.unknown_member_id
    assert other.until(2).epoch == epoch
    removal = wire.call("LeaveGroup", 5, group_id=GROUP, members=[{"group_instance_id": "one"}])
    assert not errors_of(removal)
    other.until(4)


@pytest.mark.long
def test_a_member_that_does_not_revoke_in_time_is_removed(quorumlog_kafka, wire):
    slow = settled(wire, rebalance_timeout=100)
    joined(wire).until(4)
    assert slow.beat() == ErrorCode.unknown_member_id


def test_range_assigns_the_same_partitions_of_each_topic(wire):
    wire.create("u", 4)
    fields = {"subscribed_topic_names": ["t", "u"], "server_assignor": "range"}
    first, second = settled(wire, 8, **fields), joined(wire, **fields)
    assert list(first.until(4).until(4).assigned.values()) == [[0, 1], [0, 1]]
    assert list(second.until(4).assigned.values()) == [[2, 3], [2, 3]]
    assert described(wire).assignor_name == "range"


def test_subscriptions_follow_topics_patterns_and_new_partitions(wire):
    wire.create("at")
    member = settled(wire, subscribed_topic_names=["later"], subscribed_topic_regex="t|t-\\d")
    wire.create("t-1")
    member.until(5)
    wire.create("later", 2)
    member.until(7)
    wire.call("CreatePartitions", 3, topics=[{"name": "t-1", "count": 2, "assignments": None}])
    member.until(8).until(8)
    (shown,) = described(wire).members
    assert (shown.subscribed_topic_names, shown.subscribed_topic_regex) == (("later",), "t|t-\\d")
    assert member.beat(subscribed_topic_regex="") == ErrorCode.none
    member.until(2)
    assert member.beat(subscribed_topic_regex="(") == ErrorCode.invalid_regular_expression


def test_a_position_in_a_deleted_topic_is_not_committed_for_its_successor(wire):
    member = settled(wire)
    old = member.assigned
    wire.call("DeleteTopics", 5, topic_names=["t"])
    wire.create("t", 2)
    eventually(lambda: described(wire).members[0].assignment.topic_partitions)
    assert (member.beat(old), member.count) == (ErrorCode.none, 0)
    assert member.commit(9) == {"unknown_member_id"}
    assert member.until(2).fetch_offset() == -1
    assert member.commit(0) == set()


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({"group_id": ""}, "invalid_request"),
        ({"group_id": "a\n"}, "invalid_group_id"),
        ({"member_id": ""}, "invalid_request"),
        ({"member_id": "m" * 250}, "invalid_request"),
        ({"member_epoch": -3}, "invalid_request"),
        ({"member_epoch": -2}, "invalid_request"),
        ({"instance_id": ""}, "invalid_request"),
        ({"rebalance_timeout": -1}, "invalid_request"),
        ({"subscribed_topic_names": None}, "invalid_request"),
        ({"subscribed_topic_names": [f"{each:0200}" for each in range(6_000)]}, "invalid_request"),
        ({"server_assignor": "roundrobin"}, "unsupported_assignor"),
        ({"subscribed_topic_regex": "(?=a)"}, "invalid_regular_expression"),
    ],
)
def test_a_bad_join_is_refused(wire, fields, code):
    assert Member(wire).join(**fields) == ErrorCode[code]
    assert not described(wire).members


def test_version_0_gets_its_member_id_from_the_coordinator(wire):
    member = Member(wire)
    assert member.join(version=0, member_id="") == ErrorCode.none
    assert [each.member_id for each in described(wire).members] == [member.id]


def test_an_empty_group_changes_its_protocol_and_keeps_its_offsets(quorumlog_kafka, wire):
    wire.produce("t", batch(b"a", b"b", b"c"))
    classic = {"group_id": GROUP, "session_timeout": 30_000, "protocol_type": "consumer"}
    classic["protocols"] = [{"name": "range"}]
    member = settled(wire)
    assert member.commit(2) == set()
    assert errors_of(wire.call("JoinGroup", 3, **classic)) == {"inconsistent_group_protocol"}
    client = quorumlog_kafka.client()
    with pytest.raises(InvalidRequest), client.consumer("t", group=GROUP) as consumer:
        consumer.getmany(timeout_ms=20_000)
    member.leave()

    other = wire.call("JoinGroup", 3, **classic)
    identity = {"group_id": GROUP, "member_id": other.member_id}
    assert not errors_of(wire.call("SyncGroup", 3, generation_id=other.generation_id, **identity))
    assert member.join() == described(wire).error_code == ErrorCode.group_id_not_found
    assert not errors_of(wire.call("LeaveGroup", 2, **identity))
    member = settled(wire)
    assert member.fetch_offset() == 2
    member.leave()
    with client.consumer("t", group=GROUP) as consumer:
        assert next(consumer).value == b"c"
        assert Member(wire).join() == ErrorCode.group_id_not_found


def test_operators_see_the_group(quorumlog_kafka, wire):
    wire.produce("t", batch(b"a", b"b", b"c"))
    member = settled(wire, instance_id="one", rack_id="r")
    member.commit(1)
    (shown,) = described(wire).members
    assert (shown.instance_id, shown.rack_id, shown.member_epoch) == ("one", "r", member.epoch)
    assert [(x.topic_name, x.partitions) for x in shown.assignment.topic_partitions] == [("t", (0, 1, 2, 3))]
    (listed,) = wire.call("ListGroups", 5, types_filter=["Consumer"], states_filter=["Stable"]).groups
    assert (listed.group_id, listed.protocol_type, listed.group_type) == (GROUP, "consumer", "consumer")
    assert not wire.call("ListGroups", 5, types_filter=["classic"]).groups
    assert wire.call("DescribeGroups", 5, groups=[GROUP]).groups[0].members[0].member_id == member.id
    group = quorumlog_kafka.client().describe_group(GROUP)
    assert (group.kind, group.lag, len(group.members)) == ("kafka", 2, 1)
    address = quorumlog_kafka.http_address(quorumlog_kafka.wait_leader())
    page = fetch(address, f"/group?name={GROUP}").json
    assert (page["kind"], page["state"], page["lag"], page["members"]) == ("kafka", "stable", 2, 1)
    lines = fetch(address, "/metrics").text.splitlines()
    assert any("group_members" in each and f'"{GROUP}"' in each for each in lines)


@pytest.mark.long
def test_a_failover_changes_no_epoch_and_only_a_session_timeout_removes_a_member(tmp_path):
    with KafkaCluster(tmp_path, 3, settings={"kafka.group_session_timeout": "3s"}) as cluster:
        leader, follower = roles(cluster)
        with Wire(cluster.kafka_address(leader)) as wire, Wire(cluster.kafka_address(follower)) as near:
            wire.create("t", 4)
            assert Member(near).join() == ErrorCode.not_coordinator
            first, second = settled(wire), joined(wire)
            first.until(2).until(2)
            before = second.until(2).until(2).epoch, second.assigned
        cluster.kill(leader)
        with Wire(cluster.kafka_address(cluster.wait_leader())) as second.wire:
            eventually(lambda: second.beat(second.assigned) == ErrorCode.none)
            assert (second.epoch, second.assigned) == before
            second.until(4)
