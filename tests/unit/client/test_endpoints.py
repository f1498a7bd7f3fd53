"""The choice of a node: the leader while it is reachable, else others in order, pausing after failures."""

from __future__ import annotations

import pytest

from quorumlog.client.base.errors import UnknownOption
from quorumlog.client.connection.address_book import MAX_ENDPOINTS, STALE_HINT_S, AddressBook
from quorumlog.client.connection.endpoints import Route, Target, parse_servers


def endpoints(*addresses: str) -> AddressBook:
    return AddressBook(list(addresses), random=lambda: 0.5)


def test_servers_are_a_list_or_one_string() -> None:
    assert parse_servers("a:1, b:2,,a:1") == ["a:1", "b:2"]
    assert parse_servers(["a", "[::1]", "[::1]:7"]) == ["a:9650", "[::1]:9650", "[::1]:7"]


@pytest.mark.parametrize("servers", ["", " , ", "a:b", "a:0", "a:70000", ":1", "::1:5", []])
def test_nonsense_is_no_list_of_servers(servers: str | list[str]) -> None:
    with pytest.raises(UnknownOption):
        parse_servers(servers)


def test_without_a_leader_those_given_are_asked_in_turn_to_name_it() -> None:
    table = endpoints("a:1", "b:1")
    assert table.for_write(0, "leader") == Target("a:1", no_forward=True)
    table.clear_leader("a:1")
    assert table.for_write(0, "leader") == Target("b:1", no_forward=True)


def test_a_named_leader_is_asked_directly() -> None:
    table = endpoints("a:1")
    table.set_leader("b:1", "n2")
    assert table.for_write(0, "leader") == Target("b:1", no_forward=True)
    assert table.address_of("n2") == "b:1"


def test_any_node_may_forward_where_the_user_says_so() -> None:
    table = endpoints("a:1")
    table.set_leader("b:1")
    assert table.for_write(0, "any") == Target("a:1", no_forward=False)


def test_a_leader_that_was_never_reached_is_left_to_forwarding() -> None:
    table = endpoints("a:1")
    table.set_leader("10.0.0.1:1")
    table.failed("10.0.0.1:1", now_s=0)
    assert table.for_write(0.001, "leader") == Target("a:1", no_forward=False)


def test_a_leader_that_was_never_reached_is_asked_again_where_the_others_are_gone() -> None:
    """The two that are left of the first three members were asked in turn for ever."""
    table = endpoints("a:1", "b:1", "c:1")
    table.set_leader("b:1")
    table.failed("b:1", 0.0)
    for now_s in (1, 2):
        asked = table.for_write(now_s, "leader")
        assert asked.address != "b:1"
        assert not asked.no_forward
        table.failed(asked.address, now_s, silent=True)
    assert table.for_write(3, "leader") == Target("b:1", no_forward=True)
    table.failed("b:1", 3.0)
    assert table.for_write(3, "leader").address != "b:1"


@pytest.mark.parametrize("silent", [False, True])
@pytest.mark.parametrize("was_reached", [False, True])
def test_writes_are_forwarded_while_followers_name_a_leader_that_keeps_failing(silent, was_reached):
    table = endpoints("a:1", "b:1", "c:1")
    table.set_leader("a:1")
    if was_reached:
        table.succeeded("a:1")
    for tenth in range(100):  # however often it fails, the first failure counts
        now_s = tenth / 10
        table.failed("a:1", now_s, silent=silent)
        table.set_leader("a:1")
        target = table.for_write(now_s + 0.001, "leader")
        assert target.address != "a:1"
        assert target.no_forward == (was_reached and now_s < STALE_HINT_S)
    assert table.unreachable_leader == "a:1"
    table.succeeded("a:1")
    assert table.for_write(10, "leader") == Target("a:1", no_forward=True)


def test_a_leader_that_refused_a_connection_long_ago_is_tried_directly():
    """It was restarted, and has been elected since."""
    table = endpoints("a:1", "b:1")
    table.succeeded("a:1")
    table.failed("a:1", 0.0)
    table.set_leader("a:1")
    assert table.for_write(60, "leader") == Target("a:1", no_forward=True)


def test_a_detour_ends_when_a_follower_has_lost_the_leader_too():
    table = endpoints("a:1", "b:1", "c:1")
    table.set_leader("a:1")
    table.failed("a:1", 0.0, silent=True)
    table.clear_leader(table.for_write(5, "leader").address)
    assert table.for_write(5, "leader").no_forward


@pytest.mark.parametrize("route", ["leader", "any"])
def test_a_node_that_knows_no_leader_is_not_left_to_forward(route: Route) -> None:
    table = endpoints("a:1", "b:1")
    table.set_leader("10.0.0.1:1")
    table.failed("10.0.0.1:1", now_s=0)
    asked = table.for_write(0.001, route)
    table.clear_leader(asked.address)  # it answers, but it is cut off from the others
    assert table.for_write(0.002, route).address != asked.address


def test_a_leader_that_has_died_is_searched_for() -> None:
    table = endpoints("a:1", "b:1")
    table.succeeded("a:1")
    table.set_leader("a:1")
    table.failed("a:1", now_s=0)
    assert table.for_write(0.001, "leader") == Target("b:1", no_forward=True)


def test_a_stale_name_of_a_dead_leader_is_not_followed_but_in_the_end_left_to_forwarding() -> None:
    table = endpoints("a:1", "b:1", "c:1")
    table.succeeded("a:1")
    table.failed("a:1", now_s=0, silent=True)
    table.set_leader("a:1")
    target = table.for_write(0.001, "leader")
    assert target.no_forward
    assert target.address != "a:1"
    assert not table.for_write(STALE_HINT_S + 0.1, "leader").no_forward


def test_a_named_leader_that_failed_at_once_is_asked_again_when_its_pause_is_over() -> None:
    table = endpoints("a:1", "b:1", "c:1")
    table.succeeded("a:1")
    table.failed("a:1", now_s=0)
    table.set_leader("a:1")  # it was started again and elected
    assert table.for_write(0.001, "leader").address != "a:1"
    assert table.for_write(0.5, "leader") == Target("a:1", no_forward=True)


def test_a_named_leader_that_was_silent_is_not_asked_again_while_the_hint_may_be_stale() -> None:
    table = endpoints("a:1", "b:1", "c:1")
    table.succeeded("a:1")
    table.failed("a:1", now_s=0, silent=True)
    table.set_leader("a:1")  # to wait for its silence again would cost seconds
    assert table.for_write(0.5, "leader").address != "a:1"


def test_who_failed_comes_last_until_its_pause_is_over() -> None:
    table = endpoints("a:1", "b:1")
    table.failed("a:1", now_s=0)
    assert table.for_reads(0.001)[0] == "b:1"
    table.failed("b:1", now_s=0.002)
    assert table.for_reads(0.003)[0] == "a:1", "its pause ends first"
    assert table.for_reads(1)[0] == "a:1"


def test_readers_spread_over_the_nodes() -> None:
    table = endpoints("a:1", "b:1", "c:1")
    assert [table.for_reads(0, start)[0] for start in range(4)] == ["a:1", "b:1", "c:1", "a:1"]


def test_what_answers_can_add_is_bounded() -> None:
    table = endpoints("a:1")
    for number in range(1000):
        table.learn(f"h{number}:1", f"n{number}")
    assert len(list(table)) == MAX_ENDPOINTS
    table.set_leader("h999:1")
    assert table.leader is None
