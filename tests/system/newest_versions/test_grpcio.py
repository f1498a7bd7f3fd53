"""Tells when grpcio has a release that the extra `server` does not allow yet."""

import json
import subprocess
import sys
import warnings

import pytest
from packaging.requirements import Requirement
from packaging.version import Version

from quorumlog.node.grpc import accepting


class LaterGrpcio(UserWarning):
    """It appears in pytest's summary, and fails nothing."""


def newest_grpcio():
    install = ["install", "--quiet", "--dry-run", "--ignore-installed", "--no-deps", "--report=-", "grpcio"]
    report = subprocess.run([sys.executable, "-m", "pip", *install], capture_output=True, check=True).stdout
    return json.loads(report)["install"][0]["metadata"]["version"]


def tell_if_later(version):
    if version not in Requirement(required := accepting.tested_requirement()).specifier:
        problem = f"grpcio {version} exists, but the extra `server` needs {required}"
        warnings.warn(f"{problem}; node/grpc/accepting.py says how to allow it", LaterGrpcio, stacklevel=1)


@pytest.mark.filterwarnings("always:grpcio .* exists")
def test_the_package_index_has_a_tested_grpcio_or_a_later_one():
    version = newest_grpcio()
    assert Version(version).release >= accepting.TESTED_FROM
    tell_if_later(version)


def test_only_a_later_grpcio_is_reported():
    tell_if_later(".".join(map(str, accepting.TESTED_FROM)))
    with pytest.warns(LaterGrpcio):
        tell_if_later("1.999.0")
