"""Programs and data of 0.9.0 that use `expect_unchanged()` and the topic setting `key_guards`."""

import pytest

from quorumlog.client import Client
from tests.compat.previous.build import CHECKOUT, released_build
from tests.support.releases import switch
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

WRITE = """
import sys
from quorumlog.client import Client, GuardFailed, InvalidRequest
with Client(sys.argv[1]) as client:
    client.ensure_topic("users", key_guards=True)
    for key in b"ada", b"bob", b"ada":
        try:
            with client.transaction() as transaction:
                transaction.expect_unchanged("users", key=key, offset=0)
                transaction.send("users", b"value", key)
            print("written")
        except GuardFailed:
            print("changed")
        except InvalidRequest as error:
            print("refused" if "`if_unchanged` or expect_newest()" in str(error) else error)
"""
UPDATE = """
import sys
from quorumlog.client import Client
with Client(sys.argv[1]) as client, client.table("users") as table:
    print(table.update(b"ada", lambda value: value + b"!"), client.describe_topic("users").key_guards)
"""


def test_stored_writes_keep_their_outcomes_and_new_guards_are_refused(start_cluster):
    old, cluster = released_build(), start_cluster(serving=False)
    switch(cluster, old, *cluster.nodes)
    servers = ",".join(cluster.bootstrap_servers)
    assert old.python("-c", WRITE, servers).split() == ["written", "written", "changed"]
    switch(cluster, CHECKOUT, *cluster.nodes)
    with Client(servers) as client:
        assert old.python("-c", WRITE, servers).split() == ["refused"] * 3
        assert [each.key for each in client.read_many("users", 0, 10)] == [b"ada", b"bob"]
        assert old.python("-c", UPDATE, servers).split() == ["b'value!'", "False"]
        eventually(lambda: client.compare_replicas().equal, "the replicas agree")
