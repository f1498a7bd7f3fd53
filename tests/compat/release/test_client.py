"""The client of every release works with a cluster of this checkout."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from quorumlog.client import Client, TopicReplaced, Unsupported
from quorumlog.testing.cluster import LocalCluster
from tests.compat.previous import COMMITS, records
from tests.compat.previous.build import released_build
from tests.support.releases import first_and_last
from tests.support.waiting import UNIT_S, eventually

pytestmark = pytest.mark.slow

ROUND_TRIP = """
import runpy, sys
from quorumlog.client import Client
program, servers, prefix = runpy.run_path(sys.argv[1]), *sys.argv[2:]
with Client(servers) as client:
    program["fill"](client, prefix)
    program["resume"](client, prefix)
"""

READ_BY_OFFSET = """
import sys
from quorumlog.client import Client, InvalidRequest
with Client(sys.argv[1]) as client:
    print(client.read(sys.argv[2], 1, partition=0).value)
    print(len(client.read_many(sys.argv[2], 0, 5, partition=0)))
    try:
        client.read(sys.argv[2], 1)
    except InvalidRequest:
        print("InvalidRequest")
"""
# Writes a record, then reads the topic at one node for each consistency level that arrives on stdin.
OWN_WRITE = """
import sys
from quorumlog.client import Client, QuorumlogError
leader, follower, topic, timeout_ms = sys.argv[1:]
with Client(leader, request_timeout_ms=int(timeout_ms)) as client:
    with client.producer() as producer:
        producer.send(topic, b"mine")
    for line in sys.stdin:
        try:
            with client.consumer(topic, from_node=follower, end="latest", consistency=line.strip()) as read:
                print([record.value for record in read])
        except QuorumlogError as error:
            print(type(error).__name__)
"""


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with LocalCluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.mark.parametrize("commit", first_and_last(COMMITS))
def test_it_writes_and_reads_through_a_follower(commit: str, nodes: LocalCluster) -> None:
    follower = min(set(nodes.node_ids) - {nodes.wait_leader()})
    released_build(commit).python("-c", ROUND_TRIP, records.__file__, nodes.address(follower), commit)
    with nodes.client() as client:
        records.resume(client, commit)


def test_the_last_release_reads_partition_0_by_offset(nodes: LocalCluster) -> None:
    """Its requests cannot tell that partition from none."""
    topic = nodes.topic(partitions=2)
    nodes.client().producer().send_many(topic, [b"first", b"second"], partition=0)
    printed = released_build(COMMITS[-1]).python("-c", READ_BY_OFFSET, nodes.servers, topic)
    assert printed.split() == ["b'second'", "2", "InvalidRequest"]


@pytest.mark.sample(2)
@pytest.mark.parametrize("commit", first_and_last(COMMITS))
def test_it_reads_its_own_write_at_a_lagging_follower(commit: str, nodes: LocalCluster) -> None:
    # The last retry may have too little time for a response. The first release has no class Timeout for that.
    timeout = "OutcomeUnknown" if commit == "e65d860" else "Timeout"
    with reading_at_a_lagging_follower(commit, nodes) as read:
        assert read("committed") == "[]"  # the follower responds, and lacks the record
        assert read("session") in ("NotCaughtUp", timeout)
        nodes.heal()
        values = eventually(lambda: re.fullmatch(r"\[.*]", read("session")), "the follower catches up", 60)
        assert values[0] == "[b'mine']"


class ReleasedCluster(LocalCluster):
    """Starts plain nodes: a release lacks the entry point that injects disk faults."""

    async def _start(self, *node_ids: str) -> None:
        for node in self._nodes:
            node.entry_point = ["quorumlog.node"]
        await super()._start(*node_ids)


def test_a_stale_read_is_noticed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The nodes of 35a39b7 have this defect: they ignore the session token of an e65d860 client."""
    release = released_build("35a39b7")
    monkeypatch.setenv("PYTHONPATH", release.environment["PYTHONPATH"])
    with ReleasedCluster(tmp_path) as nodes, reading_at_a_lagging_follower("e65d860", nodes) as read:
        assert read("session") == "[]"


@pytest.mark.parametrize("commit", ["9b4750ee", "41356244"], ids=["without Records", "without exact"])
@pytest.mark.long
def test_a_read_by_offset_is_unsupported_by_older_nodes(commit, tmp_path, monkeypatch):
    """A node of 0.5.0 would return the next record, because it ignores the fields that it does not know."""
    monkeypatch.setenv("PYTHONPATH", released_build(commit).environment["PYTHONPATH"])
    with ReleasedCluster(tmp_path) as nodes:
        topic, client = nodes.topic(), nodes.client()
        assert [client.append(topic, value).offset for value in (b"redacted", b"next")] == [0, 1]
        client.redact(topic, 0, 0)
        for read in (lambda: client.read(topic, 0), lambda: client.read_many(topic, 1, 5, from_node="n2")):
            with pytest.raises(Unsupported):
                read()
        nodes.stop("n1")
        monkeypatch.delenv("PYTHONPATH")
        nodes.start("n1")
        nodes.wait_caught_up()
        for _ in range(5):  # each client begins at another node
            assert nodes.client().read(topic, 1).value == b"next"


def test_nodes_of_0_6_0_ignore_the_new_fields_without_harm(tmp_path, monkeypatch):
    """They count -N in offsets, and the client compares the topic's id for them."""
    monkeypatch.setenv("PYTHONPATH", released_build("6f31a0f2").environment["PYTHONPATH"])
    with ReleasedCluster(tmp_path, 1) as nodes:
        topic, client = nodes.topic(), nodes.client()
        client.producer().send_many(topic, [b"old"] * 5)
        plan = client.trim_topic(topic, -2, dry_run=True)
        assert plan.offsets == {0: range(3)}
        client.delete_topic(topic)
        client.create_topic(topic)
        client.producer().send_many(topic, [b"new"] * 5)
        old = {"topic_id": plan.topic.topic_id}
        for call in (
            lambda: client.trim_topic(topic, plan),
            lambda: client.redact(topic, 0, 0, **old),
            lambda: client.delete_topic(topic, **old),
            lambda: client.append(topic, b"x", partition=0, expected_end=5, **old),
            lambda: client.read(topic, 0, **old),
        ):
            with pytest.raises(TopicReplaced):
                call()
        assert len(client.read_many(topic, 0, 10)) == 5


@pytest.mark.parametrize("fast_wire", [True, pytest.param(False, marks=pytest.mark.long)])
def test_a_consumer_and_a_table_read_nodes_of_0_6_0_and_continue_through_the_upgrade(
    tmp_path, monkeypatch, fast_wire
):
    """Those nodes have no fetch stream, so each partition is read alone, and a table gets no cuts."""
    monkeypatch.setenv("PYTHONPATH", released_build("6f31a0f2").environment["PYTHONPATH"])
    with ReleasedCluster(tmp_path, 1) as nodes, Client(nodes.servers, fast_wire=fast_wire) as client:
        topic = nodes.topic("keyed", 4)
        keys = [b"%d" % number for number in range(20)]

        def write(value):
            with client.transaction() as transaction:
                for key in keys:
                    transaction.send(topic, value, key=key)

        def check(value):
            records = [consumer.getone() for _ in keys]
            assert {each.key: each.value for each in records} == dict.fromkeys(keys, value)
            assert table.get(keys[0], consistency="session") == value
            assert dict(table.items()) == dict.fromkeys(keys, value)

        write(b"backlog")
        with client.consumer(topic) as consumer, client.table(topic) as table:
            check(b"backlog")
            write(b"live")
            check(b"live")
            nodes.stop("n1")
            monkeypatch.delenv("PYTHONPATH")
            nodes.start("n1")
            write(b"upgraded")
            check(b"upgraded")
            readers = consumer._consumer._reading._readers
            eventually(lambda: len(readers.stream.state.cursors) == 4, "all are on the fetch stream")
            write(b"streamed")
            check(b"streamed")


@contextmanager
def reading_at_a_lagging_follower(commit: str, nodes: LocalCluster) -> Iterator[Callable[[str], str]]:
    """The follower is partitioned before the write, so it cannot have the record until `nodes.heal()`."""

    def read(consistency: str) -> str:
        print(consistency, file=client.stdin, flush=True)
        return client.stdout.readline().strip()

    release, topic, leader = released_build(commit), nodes.topic(), nodes.wait_leader()
    follower = min(set(nodes.node_ids) - {leader})
    arguments = nodes.address(leader), nodes.address(follower), topic, str(int(2000 * UNIT_S))
    nodes.wait_caught_up()
    nodes.partition([follower])
    try:
        with release.running("-c", OWN_WRITE, *arguments) as client:
            yield read
    finally:
        nodes.heal()
