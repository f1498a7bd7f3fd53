"""The table of fault calls on processes. tests/cluster/compose/test_fixture.py runs it on containers."""

import pytest

from quorumlog.testing.cluster import LocalCluster
from tests.support.fault_calls import FAULT_CALLS


@pytest.fixture(scope="module")
def processes(tmp_path_factory):
    with LocalCluster(tmp_path_factory.mktemp("cluster"), proxied=True) as cluster:
        yield cluster


@pytest.mark.sample(5)
@pytest.mark.parametrize("name", FAULT_CALLS)
def test_fault_calls(processes, name):
    try:
        FAULT_CALLS[name](processes)
    finally:
        processes.reset()
