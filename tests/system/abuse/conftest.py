"""Clusters that are abused: real processes, one with TLS and one without, shared by all tests of this folder.

After each test the cluster must be unharmed: the same processes, the same leader in the same term, a write
and a read that work, memory within the test's bound, and no trace of a bug in the logs.
"""

from __future__ import annotations

import random
from collections.abc import Iterator

import pytest

from tests.support.certificates import TestAuthority
from tests.support.cluster.abuse import SETTINGS, Abused
from tests.support.nodes import NodeCluster
from tests.support.reports import SHOWN_ON_FAILURE
from tests.support.seeds import seed_for


@pytest.fixture(scope="session")
def authority(tmp_path_factory: pytest.TempPathFactory) -> TestAuthority:
    return TestAuthority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="session")
def running_with_tls(tmp_path_factory: pytest.TempPathFactory, authority: TestAuthority) -> Iterator[Abused]:
    with NodeCluster(tmp_path_factory.mktemp("tls") / "c", 3, SETTINGS, authority=authority) as cluster:
        cluster.start()
        yield Abused(cluster, authority)


@pytest.fixture(scope="session")
def running_plain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Abused]:
    with NodeCluster(tmp_path_factory.mktemp("plain") / "c", 3, SETTINGS) as cluster:
        cluster.start()
        yield Abused(cluster, None)


@pytest.fixture
def guarded(request: pytest.FixtureRequest, running_with_tls: Abused) -> Abused:
    """Three nodes that speak TLS."""
    request.node.stash.setdefault(SHOWN_ON_FAILURE, []).append(running_with_tls.cluster)
    return running_with_tls


@pytest.fixture
def plain(request: pytest.FixtureRequest, running_plain: Abused) -> Abused:
    """Three nodes that speak plain text: strangers' bytes reach the decoders."""
    request.node.stash.setdefault(SHOWN_ON_FAILURE, []).append(running_plain.cluster)
    return running_plain


@pytest.fixture
def dice(request: pytest.FixtureRequest) -> random.Random:
    """Randomness of this test's own, from the run's seed."""
    return random.Random(seed_for(request.node.nodeid))
