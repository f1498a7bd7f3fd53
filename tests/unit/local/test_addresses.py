"""Ports of local nodes: the usual ones if they are free."""

from __future__ import annotations

import random
import socket

import pytest

from quorumlog.local import addresses
from quorumlog.local.addresses import Addresses, free_addresses, free_ports, usual_or_free_addresses


def test_free_ports_are_all_different() -> None:
    assert len(set(free_ports(20))) == 20


def test_a_port_that_was_given_is_not_given_again_before_its_node_listens() -> None:
    given = [port for _ in range(300) for port in free_ports(3)]
    assert len(set(given)) == len(given)


def test_a_seeded_suite_draws_other_ports_in_each_worker() -> None:
    random.seed(1)
    one = free_ports(8)
    random.seed(1)
    assert free_ports(8) != one
    state = random.getstate()
    free_ports(1)
    assert random.getstate() == state, "the draws of the suite do not change"


def test_parallel_workers_do_not_draw_the_same_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    drawn = []
    for worker in ("gw20", "gw21"):
        monkeypatch.setenv("PYTEST_XDIST_WORKER", worker)
        drawn.append(sorted(free_ports(50)))
    lower, upper = sorted(drawn)
    assert lower[-1] < upper[0]


def test_nodes_listen_on_the_usual_ports_unless_one_is_in_use(monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        taken = other.getsockname()[1]
        (free,) = usual_or_free_addresses(1, taken - 1)
    assert f"127.0.0.1:{taken}" not in (free.client, free.peer, free.http)
    monkeypatch.setattr(addresses, "_is_free", lambda port: True)
    assert usual_or_free_addresses(2) == [
        Addresses("127.0.0.1:9650", "127.0.0.1:9651", "127.0.0.1:9652", "127.0.0.1:9653"),
        Addresses("127.0.0.1:9660", "127.0.0.1:9661", "127.0.0.1:9662", "127.0.0.1:9663"),
    ]


def test_peers_dial_the_relay_if_there_is_one() -> None:
    plain, relayed = free_addresses(1)[0], free_addresses(1, relays=True)[0]
    assert plain.dialled_by_peers == plain.peer
    assert relayed.dialled_by_peers == relayed.relay != relayed.peer
