"""Which broker a node names as the leader, by client, by its last leader and over time."""

import pytest

from quorumlog.node.kafka.brokers import NO_LEADER, Broker, ClusterView
from quorumlog.node.kafka.referrals import Referral, Referrals, coordinator

OWN, LAST, EPOCH = 1, 3, 7
# Clients, by their software name and their version of Metadata.
LIBRDKAFKA, KAFKA_GO, AIOKAFKA = ("librdkafka", 12), ("", 8), ("", 5)
BINDINGS = [LIBRDKAFKA, ("confluent-kafka-python", 13), ("an-unknown-binding", 4)]
OTHERS = [AIOKAFKA, (None, 7), ("apache-kafka-java", 12), ("kafka-python", 12), ("kgo", 13), ("sarama", 10)]


def view(leader, *, is_isolated=True, count=3, epoch=EPOCH):
    numbers = tuple(range(1, count + 1))
    brokers = tuple(Broker(each, f"n{each}", 9092, None) for each in numbers)
    return ClusterView(brokers, brokers[1:], brokers[leader - 1], is_isolated, epoch, numbers, numbers)


def named(seen, times_s):
    """Return the leaders that librdkafka is told on one connection, which must stay open."""
    referrals = Referrals()
    responses = [referrals.refer(seen, *LIBRDKAFKA, now_s) for now_s in times_s]
    assert not any(each.closes for each in responses)
    return [each.leader_id for each in responses]


@pytest.mark.parametrize("client", [*BINDINGS, KAFKA_GO, *OTHERS])
@pytest.mark.parametrize("leader", [OWN, LAST])
def test_a_node_with_a_leader_names_it_to_every_client(client, leader):
    referrals, seen = Referrals(), view(leader, is_isolated=False)
    assert {referrals.refer(seen, *client, now_s) for now_s in range(9)} == {Referral(leader)}
    assert {coordinator(seen, now_s).node_id for now_s in range(9)} == {leader}


def responses(leader, client):
    return {Referrals().refer(view(leader), *client, now_s) for now_s in range(9)}


def test_kafka_go_gets_the_best_guess_and_is_disconnected():
    assert responses(LAST, KAFKA_GO) == {Referral(LAST, closes=True)}
    assert responses(OWN, KAFKA_GO) == {Referral(2, closes=True), Referral(3, closes=True)}


@pytest.mark.parametrize("client", OTHERS)
def test_other_clients_get_the_other_members_in_turn_and_stay_connected(client):
    assert responses(LAST, client) == responses(OWN, client) == {Referral(2), Referral(3)}


@pytest.mark.parametrize("client", BINDINGS)
def test_librdkafka_first_gets_no_second_leader_of_an_epoch(client):
    assert Referrals().refer(view(LAST), *client, 0) == Referral(LAST)
    assert Referrals().refer(view(OWN), *client, 0) == Referral(NO_LEADER)


def test_a_periodic_refresh_does_not_take_librdkafka_away_from_the_last_leader():
    assert set(named(view(LAST), range(0, 60, 3))) == {LAST}


def test_librdkafka_is_sent_to_each_other_member_while_it_keeps_asking():
    assert named(view(OWN), range(7)) == [NO_LEADER, 2, 3, 3, 2, 2, 3]
    assert named(view(LAST, count=5), range(9)) == [LAST, LAST, 2, 2, 4, 4, 5, 5, LAST]


def test_a_former_leader_sends_a_refused_producer_to_another_member_at_once():
    referrals = Referrals()
    referrals.note_refused_write(view(OWN, is_isolated=False), 0)
    assert referrals.refer(view(OWN), *LIBRDKAFKA, 5) == Referral(2)


def test_an_isolated_node_names_the_other_members_as_coordinator():
    assert {coordinator(view(OWN), now_s).node_id for now_s in range(9)} == {2, 3}


def test_a_node_that_knows_no_other_broker_still_responds():
    alone = view(OWN, count=1)
    assert named(alone, range(3)) == [NO_LEADER] * 3
    assert Referrals().refer(alone, *KAFKA_GO, 0).leader_id == coordinator(alone, 0).node_id == OWN


@pytest.mark.parametrize(
    ("client", "refused_s", "epoch", "expected"),
    [
        pytest.param(LIBRDKAFKA, 5, EPOCH, NO_LEADER, id="it ignores the leader"),
        pytest.param(LIBRDKAFKA, 0.1, EPOCH, LAST, id="the write was in flight"),
        pytest.param(LIBRDKAFKA, 5, EPOCH + 1, LAST, id="the leader is new"),
        pytest.param(KAFKA_GO, 5, EPOCH, LAST, id="another client"),
    ],
)
def test_a_follower_reports_no_leader_once_if_librdkafka_keeps_writing_to_it(
    client, refused_s, epoch, expected
):
    referrals, later = Referrals(), view(LAST, is_isolated=False, epoch=epoch)
    referrals.refer(view(LAST, is_isolated=False), *client, 0)
    referrals.note_refused_write(later, refused_s)
    assert [referrals.refer(later, *client, now_s).leader_id for now_s in (6, 7, 8)] == [
        expected,
        LAST,
        LAST,
    ]
