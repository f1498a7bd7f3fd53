"""Conditional appends over gRPC and redact_key(), in a cluster that still has nodes of 0.8.0."""

import pytest

from quorumlog.client import Client, Unsupported
from tests.compat.previous.build import next_build, released_build
from tests.support.records import Records, positions, refused
from tests.support.releases import lead, switch

pytestmark = pytest.mark.slow

FIRST_OF_KEY = {"records": [{"key": b"ada", "value": b"secret"}]}


def test_an_old_leader_refuses_them_and_old_followers_apply_them(start_cluster, tmp_path):
    cluster, old = start_cluster(serving=False), released_build()
    switch(cluster, old, *cluster.nodes)
    follower, _, upgraded = cluster.nodes
    with Client(cluster.bootstrap_servers) as client, Records(cluster[follower].client_address) as records:
        client.create_topic("t")
        with refused("BAD_REQUEST"):
            records.produce("t", conditional=FIRST_OF_KEY)
        with pytest.raises(Unsupported, match=r"0\.8\.0"):
            client.redact_key("t", b"ada")

        switch(cluster, next_build(tmp_path, old), upgraded)
        lead(client, upgraded)
        assert positions(records.produce("t", conditional=FIRST_OF_KEY)) == [(0, 0)]
        with refused("GUARD_FAILED"):
            records.produce("t", conditional=FIRST_OF_KEY)
        assert client.redact_key("t", b"ada") == 1
        assert records.read("t") == []
