"""The last release and this checkout as processes: in one cluster, and on the same directories."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import product
from pathlib import Path
from subprocess import Popen

import pytest

from quorumlog.client import Client
from quorumlog.node.__main__ import EXIT_CANNOT_START
from tests.compat.previous import shop, traffic
from tests.compat.previous.build import Build, next_build, released_build
from tests.support.nodes import NodeProcess, StartCluster
from tests.support.releases import lead, switch, upgrade
from tests.support.waiting import UNIT_S, eventually

pytestmark = pytest.mark.slow

TOPIC = "events"


@pytest.fixture(scope="module")
def old() -> Build:
    return released_build()


@pytest.fixture(scope="module")
def new(tmp_path_factory: pytest.TempPathFactory, old: Build) -> Build:
    return next_build(tmp_path_factory.mktemp("next"), old)


def level_at(client: Client, name: str) -> int:
    return client.status(node=name, local=True).feature_level


def check_refused(node: NodeProcess, old: Build, new: Build) -> None:
    """It ends when it meets the level in its own log; until then its peers refuse it."""
    said_before = len(node.log_text())
    node.environment.update(old.environment)
    node.start()
    by_peers = f"{node.node_id} supports feature level {old.level}, but the cluster is at level {new.level}"
    eventually(lambda: not node.is_running or by_peers in node.log_text(), "it is refused", 60)
    said = node.log_text()[said_before:]
    assert "Traceback" not in said
    if by_peers in said:
        node.kill()
    else:
        assert node.wait_for_exit() == EXIT_CANNOT_START
        assert f"expected at most {old.level}, got {new.level}: a newer quorumlog wrote this log" in said


class Traffic:
    """The program traffic.py, running with the client of one build."""

    def __init__(self, process: Popen[str], name: str, client: Client) -> None:
        self._process, self._name, self._client = process, name, client

    def wait_for_more(self) -> None:
        def count() -> int:
            assert self._process.poll() is None, f"the {self._name} client has failed"
            return self._client.end_offsets(traffic.topics_of(self._name)[1])[0]

        enough = count() + 3 * traffic.ROUND
        eventually(lambda: count() >= enough, f"the {self._name} client continues", 60)

    def finish(self, nodes: Iterable[str]) -> None:
        """Stop it, and check that every replica has each of its records once, at the acknowledged offset."""
        printed, _ = self._process.communicate(timeout=60 * UNIT_S)
        assert self._process.returncode == 0
        places = product(range(traffic.PARTITIONS), range(int(printed)))
        expected = [(partition, offset, b"%d" % offset) for partition, offset in places]
        for topic, node in product(traffic.topics_of(self._name), nodes):
            with self._client.consumer(
                topic, end="latest", from_node=node, consistency="linearizable"
            ) as read:
                assert sorted((each.partition, each.offset, each.value) for each in read) == expected


@contextmanager
def running_traffic(build: Build, name: str, client: Client, servers: Iterable[str]) -> Iterator[Traffic]:
    for topic in traffic.topics_of(name):
        client.create_topic(topic, traffic.PARTITIONS)
    with build.running(traffic.__file__, ",".join(servers), name) as process:
        yield Traffic(process, name, client)


def test_rolling_upgrade_and_rollback_under_clients_of_both_releases(
    start_cluster: StartCluster, old: Build, new: Build
) -> None:
    cluster = start_cluster(settings={"log.segment_entries": 200}, serving=False)
    switch(cluster, old, *cluster.nodes)
    servers = cluster.bootstrap_servers
    with (
        Client(servers) as client,
        running_traffic(old, "old", client, servers) as old_client,
        running_traffic(new, "new", client, servers) as new_client,
    ):

        def wait_for_more() -> None:
            old_client.wait_for_more()
            new_client.wait_for_more()

        def roll(build: Build, *names: str) -> None:
            for name in names:
                eventually(lambda name=name: client.check_stop(name).safe, f"{name} may stop", 60)
                switch(cluster, build, name)
                lead(client, name)  # so each build leads the other one
                wait_for_more()

        wait_for_more()
        roll(new, "n1", "n2")
        eventually(lambda: upgrade(client) == old.level, "the level stays")
        eventually(lambda: "is not supported by n3" in str(upgrade(client, new.level)), "n3 is named")
        roll(new, "n3")
        roll(old, "n3", "n2", "n1")  # even after all nodes have run the new version
        roll(new, "n1", "n2", "n3")
        eventually(lambda: upgrade(client) == new.level, "the level rises")

        eventually(lambda: all(level_at(client, name) == new.level for name in cluster.nodes), "all know it")
        cluster["n1"].stop()
        check_refused(cluster["n1"], old, new)
        wait_for_more()
        switch(cluster, new, "n1")
        wait_for_more()
        old_client.finish(cluster.nodes)
        new_client.finish(cluster.nodes)
        assert client.compare_replicas().equal


def test_each_version_forwards_writes_to_the_other(start_cluster: StartCluster, old: Build) -> None:
    cluster = start_cluster(serving=False)
    cluster["n1"].environment.update(old.environment)
    cluster.start(*cluster.nodes)
    cluster.replica(cluster.wait_for_leader()).create_topic(TOPIC)
    offsets = []
    with Client(cluster.bootstrap_servers) as client:
        for leader in ("n2", "n1", "n3"):
            lead(client, leader)
            for name in list(cluster.nodes) * 5:
                offsets.append(cluster.replica(name).produce(TOPIC, [b"value"]).base_offset)
    assert offsets == list(range(45))


@pytest.mark.parametrize("segment_entries", [2, 1000], ids=["level in a state", "level in an entry"])
def test_the_old_version_refuses_a_newer_log_and_leaves_it_usable(
    start_cluster: StartCluster, old: Build, new: Build, segment_entries: int
) -> None:
    cluster = start_cluster(1, {"log.segment_entries": segment_entries}, serving=False)
    switch(cluster, new, "n1")
    with Client(cluster.bootstrap_servers) as client:
        for name in "abcdef":
            client.create_topic(name)
    cluster.stop()
    check_refused(cluster["n1"], old, new)
    switch(cluster, new, "n1")
    with Client(cluster.bootstrap_servers) as client:
        assert len(client.list_topics(consistency="linearizable")) == 6


@pytest.mark.parametrize("direction", ["upgrade after a crash", "rollback"])
def test_groups_queues_and_data_files_survive(
    start_cluster: StartCluster, old: Build, new: Build, direction: str
) -> None:
    """The program keeps its version, so each client also meets the other version's node."""
    cluster = start_cluster(1, {"log.segment_entries": 8}, serving=False)
    node = cluster["n1"]
    switch(cluster, old, "n1")
    cluster.replica("n1").create_topic(TOPIC)  # the first command decides the log's level
    writer, reader = (new, old) if direction == "rollback" else (old, new)
    if writer is new:
        switch(cluster, new, "n1")
    writer.python(shop.__file__, "fill", node.client_address)

    def prices() -> list[int]:
        with Client(node.client_address) as client:
            return [record.offset for record in client.consumer("prices", end="latest")]

    eventually(lambda: len(prices()) <= shop.KEYS + 8, "all but the last segment is compacted", 90)
    kept = prices()
    assert list(node.data.rglob("*.data"))
    if writer is old:
        node.kill()

    switch(cluster, reader, "n1")
    writer.python(shop.__file__, "resume", node.client_address)
    assert set(prices()) <= set(kept)
    node.stop()
    reader.python("-m", "quorumlog.node.verify", str(node.data))


def test_an_old_embedded_log_refuses_a_newer_directory(old: Build, new: Build, tmp_path: Path) -> None:
    program = """
import sys, quorumlog, quorumlog.client
try:
    with quorumlog.open(sys.argv[1]) as log:
        log.ensure_topic("orders")
except quorumlog.client.DirectoryRefused as error:
    print(error)
"""
    assert new.python("-c", program, str(tmp_path / "log")) == ""
    assert "a newer quorumlog wrote this log" in old.python("-c", program, str(tmp_path / "log"))
