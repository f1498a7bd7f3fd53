"""Every public method works on every transport. Give a new method a case in tests/support/every_method.py."""

import os
import signal
import subprocess
import sys
from contextlib import suppress

import pytest

from quorumlog.testing.cluster import LocalCluster
from tests.support.waiting import UNIT_S

PROGRAM = """
import sys
if sys.argv[1] == "gevent":
    from gevent import monkey; monkey.patch_all()
from tests.support.every_method import main
main(*sys.argv[1:])
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with LocalCluster(tmp_path_factory.mktemp("cluster"), tls=True) as running:  # users and grants need TLS
        yield running


@pytest.mark.sample(4)
@pytest.mark.parametrize("transport", ["grpc", "wire", "fork", "gevent"])
def test_every_public_method_works(cluster, transport, pytestconfig):
    tls = cluster.tls
    cluster.wait_caught_up()
    command = [sys.executable, "-c", PROGRAM, transport, cluster.servers, tls.ca, tls.cert, tls.key]
    with subprocess.Popen(
        command, cwd=pytestconfig.rootpath, stdout=subprocess.PIPE, text=True, start_new_session=True
    ) as child:
        try:
            failed_or_uncalled, _ = child.communicate(timeout=60 * UNIT_S)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)
    assert (child.returncode, failed_or_uncalled.split()) == (0, [])
