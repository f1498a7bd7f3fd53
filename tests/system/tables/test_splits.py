"""Splits: how they divide a scan, which node serves them, and what they refuse."""

import os
import pickle
import re
import subprocess
import sys
import urllib.request
from pathlib import Path

import pyarrow as pa
import pytest

from quorumlog.client import Client, TopicReplaced, WrongCluster
from tests.support.waiting import UNIT_S, eventually

EXAMPLE = Path(__file__).parents[3] / "examples" / "dask_count.py"
# Unless it is given a host, Dask finds its own address by connecting a socket to a public one.
LOOPBACK_ONLY = """
import sys

def check(event, arguments):
    if event in ("socket.connect", "socket.bind", "socket.sendto") and isinstance(arguments[1], tuple):
        if arguments[1][0] not in ("127.0.0.1", "::1", "localhost"):
            print("not loopback:", event, arguments[1], flush=True)
            raise RuntimeError("not loopback")

sys.addaudithook(check)
"""


@pytest.fixture(autouse=True)
def settled(nodes, events):
    nodes.wait_caught_up()


def serving(nodes):
    found = []
    for node_id in nodes.node_ids:
        with urllib.request.urlopen(f"http://{nodes.http_address(node_id)}/metrics", timeout=20) as response:
            if re.search(r'\nquorumlog_streams\{method="FetchStream"\} [1-9]', response.read().decode()):
                found.append(node_id)
    return found


@pytest.mark.parametrize(("count", "sizes"), [(1, [10]), (3, [3, 3, 4]), (99, [1] * 10)])
def test_pickled_splits_add_up_to_their_scan(client, events, count, sizes):
    scan = client.scan(events, start=-5, values="json")
    tables = [split.to_table() for split in pickle.loads(pickle.dumps(scan.splits(count)))]
    assert list(map(len, tables)) == sizes
    assert pa.concat_tables(tables) == scan.to_table()


def test_an_empty_scan_has_one_split(client, events):
    assert [len(split.to_table()) for split in client.scan(events, start="latest").splits(3)] == [0]


def test_splits_spread_over_the_replicas_and_survive_theirs(nodes, events):
    with Client(nodes.address("n1")) as client:
        scan = client.scan(events, partitions=[0])
    assert [split.node_id for split in scan.splits(3)] == ["n1", "n2", "n3"]
    (whole,) = scan.splits(1)
    for split in (scan.splits(2)[1], whole):
        batches = iter(split)  # which abandons the previous one
        first = next(batches)
        eventually(lambda split=split: serving(nodes) == [split.node_id], "only its replica serves the split")
    nodes.kill("n1")
    try:
        assert pa.Table.from_batches([first, *batches])["offset"].to_pylist() == list(range(25_000))
        assert len(scan.splits(1000)[0].to_table()) == 25  # without the only bootstrap server
    finally:
        nodes.start("n1")


def test_a_lagging_replica_does_not_shorten_a_split(nodes, client):
    nodes.isolate(next(each for each in nodes.node_ids if each != nodes.wait_leader()))
    try:
        client.create_topic("recent")
        with client.producer() as producer:
            producer.send_many("recent", [b"value"] * 6)
        assert [len(split.to_table()) for split in client.scan("recent").splits(3)] == [2, 2, 2]
    finally:
        nodes.heal()


def test_a_split_refuses_another_topic_or_cluster(nodes, client):
    topic_id = client.create_topic("replaced").topic_id
    with client.producer() as producer:
        producer.send("replaced", b"old")
    (split,) = client.scan("replaced").splits(1)
    assert split.topic_id == topic_id
    client.delete_topic("replaced")
    client.create_topic("replaced")
    nodes.wait_caught_up()
    with pytest.raises(TopicReplaced):
        split.to_table()
    split.cluster_id = bytes(each ^ 1 for each in split.cluster_id)
    with pytest.raises(WrongCluster):
        split.to_table()


def test_dask_counts_each_record_once_while_the_leader_is_killed(nodes, events, tmp_path):
    (tmp_path / "sitecustomize.py").write_text(LOOPBACK_ONLY)
    paths = os.pathsep.join(filter(None, [str(tmp_path), os.environ.get("PYTHONPATH")]))
    environment = {**os.environ, "QUORUMLOG_SERVERS": nodes.servers, "PYTHONPATH": paths}
    command = [sys.executable, EXAMPLE, events, "kind", "--splits", "24"]
    leader = nodes.wait_leader()
    with subprocess.Popen(
        command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as example:
        assert "read 1 of 24 splits\n" in example.stderr, example.stdout.read()
        nodes.kill(leader)
        try:
            counts, errors = example.communicate(timeout=120 * UNIT_S)
        finally:
            example.kill()
            nodes.start(leader)
    assert (example.returncode, sorted(counts.splitlines())) == (0, ["k0 15000", "k1 15000"]), errors
