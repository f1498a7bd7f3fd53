"""The feature level of the last release's data rises by itself, unless it is pinned."""

import time
from itertools import islice

import pytest

import quorumlog
from quorumlog.client import Client, GuardFailed, Unsupported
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
SEND_DELAYED = """
import sys, time, quorumlog
with quorumlog.Client(sys.argv[1]) as client:
    print(time.time() + 20)
    client.queue("mails", group="mailer").send(b"old", delay="20s")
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


def send_delayed(client):
    with client.transaction() as transaction:
        transaction.send("mails", b"new", delay="1s")


def test_a_rolling_upgrade_from_level_7_raises_it_to_the_floor(start_cluster, tmp_path):
    old = released_build()
    cluster = unpack_cluster("0.1.0/cluster", tmp_path, start_cluster)
    switch(cluster, old, *cluster.nodes)
    servers = cluster.bootstrap_servers
    with Client(servers) as client:
        for topic in "events", "mails", "counter":
            client.create_topic(topic)
        counts = [client.append("counter", b"0", b"key", if_unchanged=None)]

        def check_writes(level):
            load.wait_for_more(100)
            counts.append(client.append("counter", b"%d" % len(counts), b"key", if_unchanged=counts[-1]))
            with pytest.raises(GuardFailed):
                client.append("counter", b"stale", b"key", if_unchanged=counts[-2])
            assert client.status().feature_level == level

        with Load("load", servers, "events") as load:
            lead(client, "n1")
            due_s = float(old.python("-c", SEND_DELAYED, ",".join(servers)))
            for name in "n3", "n2":
                switch(cluster, CHECKOUT, name)
                check_writes(7)
            with Client(cluster["n3"].client_address, route="any") as follower:
                records.fill(follower, "forwarded")
                records.resume(follower, "forwarded")
                assert follower.read_last("counter", b"key").offset == counts[-1].offset
                with pytest.raises(Unsupported, match="feature level 8"):  # it would run at once
                    send_delayed(follower)
            lead(client, "n3")
            check_writes(FLOOR_LEVEL)
            send_delayed(client)
            switch(cluster, CHECKOUT, "n1")
            check_writes(FLOOR_LEVEL)
            switch(cluster, old, "n3")  # a rollback is still possible
            check_writes(FLOOR_LEVEL)
            switch(cluster, CHECKOUT, "n3")
            promised = load.finish()

        ran_s = {}
        with client.queue("mails", group="mailer", idle_ms=int(60_000 * UNIT_S)) as queue:
            for job in islice(queue, 2):
                ran_s[job.value] = time.time()
                job.ack()
        assert ran_s.keys() == {b"old", b"new"}
        assert ran_s[b"old"] >= due_s
        assert [int(each.value) for each in client.read_key("counter", b"key")] == [*range(len(counts))]
        records.resume(client)
        assert client.compare_replicas().equal
    check_replica(cluster.replica("n3"), "events", promised)
