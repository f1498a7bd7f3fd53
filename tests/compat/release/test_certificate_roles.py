"""The upgrade of a cluster of 0.8.0 whose clients have certificates without roles, and no grants."""

import pytest

from quorumlog.client import Client, PermissionDenied
from tests.compat.previous.build import CHECKOUT, released_build
from tests.support.certificates import TestAuthority
from tests.support.nodes import NodeCluster
from tests.support.releases import lead, switch
from tests.support.reports import SHOWN_ON_FAILURE
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

GRANTS = '[[grant]]\nclients = ["shop", "observer"]\nroles = ["admin", "produce", "consume"]\n'


@pytest.fixture
def authority(tmp_path):
    return TestAuthority(tmp_path / "certs")


@pytest.fixture
def cluster(tmp_path, authority, request):
    with NodeCluster(tmp_path / "cluster", authority=authority) as cluster:
        request.node.stash[SHOWN_ON_FAILURE] = [cluster]
        switch(cluster, released_build(), *cluster.nodes)
        cluster.replica("n1").create_topic("orders")
        yield cluster


@pytest.mark.parametrize("step", ["certificate with roles", "grants file"])
def test_either_step_of_the_changelog_fails_no_write(cluster, authority, tmp_path, step):
    tls = authority.client("shop", ["admin", "produce"] if step == "certificate with roles" else [])
    (grants := tmp_path / "grants.toml").write_text(GRANTS)
    offsets = []
    with Client(cluster.bootstrap_servers, tls=tls) as shop, shop.producer() as producer:
        for name in cluster.nodes:
            eventually(lambda name=name: shop.check_stop(name).safe, f"{name} may stop", 60)
            if step == "grants file":
                cluster[name].environment["QUORUMLOG_AUTHORIZATION__GRANTS"] = str(grants)
            switch(cluster, CHECKOUT, name)
            for leader in ("n3", name):  # so each release leads the other one
                lead(shop, leader)
                offsets.append(producer.send("orders", b"espresso").offset)
    assert offsets == list(range(6))


def test_without_either_step_a_new_certificate_is_the_way_back_in(cluster, authority):
    switch(cluster, CHECKOUT, *cluster.nodes)
    servers, without_roles = cluster.bootstrap_servers, authority.client("shop", [])
    with (
        pytest.raises(PermissionDenied, match="certs client NAME --role"),
        Client(servers, tls=without_roles),
    ):
        pass
    with Client(servers, tls=authority.client("ops", ["admin"])) as ops:
        ops.grant("ops", ["admin"])
        ops.grant("shop", ["produce"])
    with Client(servers, tls=without_roles) as shop:
        assert shop.append("orders", b"espresso").offset == 0
