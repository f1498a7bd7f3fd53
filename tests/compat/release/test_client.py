"""The client of the last release works with a cluster of this checkout."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from quorumlog.testing.cluster import LocalCluster
from tests.compat.previous import records
from tests.compat.previous.build import released_build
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
    print(len(client.read_key(sys.argv[2], b"absent")))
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


def test_it_writes_and_reads_through_a_follower(nodes: LocalCluster) -> None:
    follower = min(set(nodes.node_ids) - {nodes.wait_leader()})
    released_build().python("-c", ROUND_TRIP, records.__file__, nodes.address(follower), "records")
    with nodes.client() as client:
        records.resume(client)


def test_the_last_release_reads_by_offset_and_by_key(nodes: LocalCluster) -> None:
    topic = nodes.topic(partitions=2)
    nodes.client().producer().send_many(topic, [b"first", b"second"], partition=0)
    printed = released_build().python("-c", READ_BY_OFFSET, nodes.servers, topic)
    assert printed.split() == ["b'second'", "2", "0", "InvalidRequest"]


def test_it_reads_its_own_write_at_a_lagging_follower(nodes: LocalCluster) -> None:
    with reading_at_a_lagging_follower(nodes) as read:
        assert read("committed") == "[]"  # the follower responds, and lacks the record
        assert read("session") in ("NotCaughtUp", "Timeout")
        nodes.heal()
        values = eventually(lambda: re.fullmatch(r"\[.*]", read("session")), "the follower catches up", 60)
        assert values[0] == "[b'mine']"


@contextmanager
def reading_at_a_lagging_follower(nodes: LocalCluster) -> Iterator[Callable[[str], str]]:
    """The follower is partitioned before the write, so it cannot have the record until `nodes.heal()`."""

    def read(consistency: str) -> str:
        print(consistency, file=client.stdin, flush=True)
        return client.stdout.readline().strip()

    release, topic, leader = released_build(), nodes.topic(), nodes.wait_leader()
    follower = min(set(nodes.node_ids) - {leader})
    arguments = nodes.address(leader), nodes.address(follower), topic, str(int(2000 * UNIT_S))
    nodes.wait_caught_up()
    nodes.partition([follower])
    try:
        with release.running("-c", OWN_WRITE, *arguments) as client:
            yield read
    finally:
        nodes.heal()
