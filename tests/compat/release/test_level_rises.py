"""The feature level of the last release's data rises by itself, unless it is pinned."""

import time

import pytest

import quorumlog
from quorumlog.client import Client
from quorumlog.node.config.level_support import FILE_NAME
from quorumlog.node.service.upgrade import CHECK_S, TRIAL_MS
from quorumlog.proto.features import FLOOR_LEVEL
from quorumlog.proto.service_pb2 import StatusRequest
from tests.compat.golden import unpack_cluster
from tests.compat.previous import records
from tests.compat.previous.build import CHECKOUT, next_build, released_build
from tests.support.load import Load, check_replica
from tests.support.releases import lead, switch
from tests.support.waiting import UNIT_S, eventually

pytestmark = pytest.mark.slow

APPEND = """
import sys, quorumlog
with quorumlog.open(sys.argv[1]) as log:
    log.ensure_topic("t")
    print(log.append("t", b"old").offset)
"""


def test_the_floor_is_a_level_that_the_last_release_supports():
    """A leader raises a lower level to it at once, which must not end the possibility of a rollback."""
    assert released_build().level >= FLOOR_LEVEL


def pass_a_day(node):
    """Stop a node, and move its upgrade a day into the past."""
    node.stop()
    level, starts, since_s = (node.data / FILE_NAME).read_text().split()
    (node.data / FILE_NAME).write_text(f"{level} {starts} {int(since_s) - TRIAL_MS // 1000 - 1}\n")


def has_supported_a_day(cluster, name):
    status = cluster.replica(name).cluster.Status(StatusRequest(local=True), timeout=20 * UNIT_S)
    return status.nodes[0].feature_level_supported_ms >= TRIAL_MS


def test_a_cluster_raises_it_when_all_members_have_supported_it_for_a_day(start_cluster, tmp_path):
    old = released_build()
    new = next_build(tmp_path, old)
    cluster = start_cluster(serving=False)
    switch(cluster, old, *cluster.nodes)
    cluster.replica("n1").create_topic("t")
    switch(cluster, new, *cluster.nodes)
    for name in ("n1", "n2"):
        pass_a_day(cluster[name])
        switch(cluster, new, name)
        assert has_supported_a_day(cluster, name), "a restart does not begin the day again"

    pass_a_day(cluster["n3"])
    switch(cluster, old, "n3")
    switch(cluster, new, "n3")
    assert not has_supported_a_day(cluster, "n3"), "a rollback does"

    pass_a_day(cluster["n3"])
    cluster["n3"].environment["QUORUMLOG_PIN_FEATURE_LEVEL"] = "true"
    switch(cluster, new, "n3")
    time.sleep(1.5 * CHECK_S)  # nothing must happen
    with Client(cluster.bootstrap_servers) as client:
        assert client.status().feature_level == old.level
        switch(cluster, old, "n3")  # it ignores the variable
        del cluster["n3"].environment["QUORUMLOG_PIN_FEATURE_LEVEL"]
        switch(cluster, new, "n3")
        pass_a_day(cluster["n3"])
        switch(cluster, new, "n3")
        eventually(lambda: client.status().feature_level == new.level, "the level rises", 60)


def test_an_embedded_log_raises_it_when_it_opens_unless_it_is_pinned(tmp_path):
    old = released_build()
    assert old.python("-c", APPEND, str(tmp_path)) == "0\n"
    with quorumlog.open(tmp_path, settings={"pin_feature_level": True}) as log:
        assert (log.append("t", b"new").offset, log.status().feature_level) == (1, old.level)
    assert old.python("-c", APPEND, str(tmp_path)) == "2\n"
    with quorumlog.open(tmp_path) as log:
        assert log.status().feature_level == CHECKOUT.level


def test_an_upgrade_raises_a_pinned_level(tmp_path):
    released_build().python("-c", APPEND, str(tmp_path))
    with quorumlog.open(tmp_path, settings={"pin_feature_level": True}) as log:
        assert log.upgrade() == CHECKOUT.level


def test_a_rolling_upgrade_from_the_floor_leaves_the_level_there(start_cluster, tmp_path):
    old = released_build()
    cluster = unpack_cluster("0.1.0/cluster", tmp_path, start_cluster)
    switch(cluster, old, *cluster.nodes)
    servers = cluster.bootstrap_servers
    with Client(servers) as client:
        client.create_topic("events")
        with Load("load", servers, "events") as load:
            lead(client, "n1")
            switch(cluster, CHECKOUT, "n3")
            load.wait_for_more(100)
            with Client(cluster["n3"].client_address, route="any") as follower:
                records.fill(follower, "forwarded")
                records.resume(follower, "forwarded")
                assert follower.status().feature_level == FLOOR_LEVEL
            lead(client, "n3")
            load.wait_for_more(100)
            assert client.status().feature_level == FLOOR_LEVEL
            switch(cluster, old, "n3")  # a rollback is still possible
            load.wait_for_more(100)
            promised = load.finish()
        records.resume(client)
        assert client.compare_replicas().equal
    check_replica(cluster.replica("n3"), "events", promised)
