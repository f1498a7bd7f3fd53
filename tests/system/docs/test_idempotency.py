"""The recipe of docs/use/idempotency.md stores each request once, on three nodes."""

import json
import multiprocessing
import os
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor

import pytest

from quorumlog.client import Client, OutcomeUnknown
from quorumlog.testing.cluster import LocalCluster
from tests.support.docs.pages import DOCS
from tests.support.docs.recipes import definitions
from tests.support.waiting import UNIT_S, eventually

pytestmark = pytest.mark.quick

once = definitions(DOCS / "use" / "idempotency.md", "def once")["once"]
IDS = "request-ids"
SPAWN = multiprocessing.get_context("spawn")


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with LocalCluster(tmp_path_factory.mktemp("nodes"), proxied=True) as nodes:
        yield nodes


@pytest.fixture
def client(nodes):
    client = nodes.client()
    for topic in client.list_topics(consistency="linearizable"):
        client.delete_topic(topic.name)
    client.create_topic("orders", partitions=3)
    client.create_topic(IDS, retention="1d")
    yield client
    nodes.reset()


def place(worker, key, result=b"first", *, user="ada", body=b"espresso", meanwhile=()):
    """Order once. Each function of `meanwhile` runs in one attempt, between its lookup and its commit."""
    steps = iter(meanwhile)

    def handle(tx):
        next(steps, lambda: None)()
        tx.send("orders", result, key=key.encode())
        return result

    return once(worker, user, key, body, handle)


def orders(client):
    with client.consumer("orders", end="latest", consistency="linearizable") as records:
        return sorted((each.key.decode(), each.value) for each in records)


# Repeats.


def test_a_key_belongs_to_one_user_and_one_body(client):
    assert place(client, "a", b"") == place(client, "a", b"second") == b""
    assert place(client, "a", b"alan's", user="alan") == b"alan's"
    with pytest.raises(ValueError, match="another request"):
        place(client, "a", body=b"tea")
    assert orders(client) == [("a", b""), ("a", b"alan's")]


def test_the_loser_of_a_race_gets_the_result_of_the_winner(nodes, client):
    assert (
        place(client, "a", b"loser", meanwhile=[lambda: place(nodes.client(), "a", b"winner")]) == b"winner"
    )
    assert orders(client) == [("a", b"winner")]


def race(servers, barrier, keys):
    """Place all orders in each of two threads, which share a client. Return what the threads got."""

    def run(thread):
        results = []
        for key in keys:
            barrier.wait(60 * UNIT_S)
            results.append((key, place(worker, key, f"{os.getpid()}/{thread}".encode())))
        return results

    with Client(servers) as worker, ThreadPoolExecutor(2) as threads:
        return list(threads.map(run, range(2)))


def test_racing_processes_and_threads_all_get_the_stored_result(nodes, client):
    keys = [f"{number:02}" for number in range(30)]
    with SPAWN.Manager() as manager, ProcessPoolExecutor(3, SPAWN) as processes:
        barrier = manager.Barrier(6)
        races = [processes.submit(race, nodes.servers, barrier, keys) for _ in range(3)]
        results = [each for racing in races for each in racing.result()]
    assert results == [orders(client)] * 6


def test_other_ids_cause_no_conflict(client):
    place(client, "a", meanwhile=[lambda: place(client, "b"), lambda: pytest.fail("a second attempt")])
    assert orders(client) == [("a", b"first"), ("b", b"first")]


def test_endless_conflicts_of_a_handlers_guard_end_in_an_error(client):
    def handle(tx):
        tx.expect_end("orders", 0, 99)
        return b""

    with pytest.raises(TimeoutError):
        once(client, "ada", "a", b"", handle)
    assert place(client, "a") == b"first"


# Faults.


def test_a_lost_response_is_an_unknown_outcome_and_its_repeat_gets_the_result(nodes, client):
    with Client(nodes.servers, request_timeout_ms=int(2000 * UNIT_S)) as worker:
        place(worker, "a")  # opens the connection to the leader
        with pytest.raises(OutcomeUnknown):
            place(worker, "b", meanwhile=[nodes.lose_responses])
        nodes.heal()
        assert place(nodes.client(), "b", b"second") == place(worker, "b", b"third") == b"first"
    assert orders(client) == [("a", b"first"), ("b", b"first")]


def test_ids_survive_a_restart_of_all_nodes_and_workers(nodes, client):
    def store_and_restart():
        place(client, "a")
        for node in nodes.node_ids:
            nodes.kill(node)
        nodes.start()
        nodes.wait_leader()

    assert place(nodes.client(), "a", b"second", meanwhile=[store_and_restart]) == b"first"
    assert place(nodes.client(), "a", b"third") == b"first"
    assert orders(client) == [("a", b"first")]


def test_added_partitions_cause_no_duplicate(nodes, client):
    keys = "abcdef"

    def grow_and_store():
        client.add_partitions(IDS, 8, force=True)
        for key in keys:
            place(nodes.client(), key)

    assert place(client, "a", b"second", meanwhile=[grow_and_store]) == b"first"
    assert {place(client, key, b"second") for key in keys} == {b"first"}
    assert orders(client) == [(key, b"first") for key in keys]


# Expiry.


def test_retention_expires_an_id(client):
    place(client, "a")
    client.alter_topic(IDS, retention="1s")
    eventually(lambda: not client.describe_topic(IDS).records, "the id expires")
    client.alter_topic(IDS, retention="1d")
    assert place(client, "a", b"second") == place(client, "a", b"third") == b"second"


def test_an_id_that_the_recipe_of_the_last_release_has_expired_is_stored_again(client):
    place(client, "a")
    client.append(IDS, None, key=json.dumps(["ada", "a"]).encode())
    assert place(client, "a", b"second") == place(client, "a", b"third") == b"second"
