"""grpcurl, which knows the schema only from reflection."""

import re
import subprocess

import pytest

from quorumlog.testing.cluster import LocalCluster
from tests.support.programs import found


@pytest.mark.long
def test_grpcurl_prints_the_reason_and_metadata_of_a_refusal(tmp_path):
    command = [found("grpcurl"), "-plaintext", "-d", '{"topic": "nowhere"}']
    with LocalCluster(tmp_path, 1) as cluster:
        command += [cluster.address(cluster.wait_leader()), "quorumlog.v1.Log/Fetch"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    printed = dict(re.findall(r'"(reason|topic)":\s*"(\w+)"', done.stderr))
    assert printed == {"reason": "UNKNOWN_TOPIC", "topic": "nowhere"}, done.stderr
