"""A plain installation is small, and errors name the extra that has a missing module."""

from __future__ import annotations

import re
import subprocess
import sys
import tomllib
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from quorumlog.proto.extras import EXTRAS, MissingExtra, missing_extra, require
from tests.support.project import MEGABYTES_MAX, PACKAGES_MAX

ROOT = Path(__file__).parents[3]
PAGE = ROOT / "docs" / "start" / "install.md"
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
REQUIREMENTS: dict[str, list[str]] = {
    "always": PROJECT["dependencies"],
    **{extra: PROJECT["optional-dependencies"][extra] for extra in EXTRAS},
}


def test_what_everybody_installs_is_small() -> None:
    section = (ROOT / "CONTRIBUTING.md").read_text().partition("### Always\n")[2].partition("\n##")[0]
    always = re.findall(r"^\| [a-z\d-]+ \| ([\d.]+) \|", section, re.MULTILINE)
    megabytes = sum(map(float, always))
    assert len(always) <= PACKAGES_MAX
    assert megabytes <= MEGABYTES_MAX
    said = re.search(r"(\d+) packages and (\d+) MB\. ", PAGE.read_text())
    assert said is not None
    assert (int(said[1]), int(said[2])) == (len(always), pytest.approx(megabytes, abs=2))


def test_errors_know_the_modules_of_each_extra() -> None:
    homes = packages_distributions()
    for extra, modules in EXTRAS.items():
        direct = {
            canonicalize_name(Requirement(each).name)
            for source in (extra, "compression" if extra == "server" else extra)
            for each in REQUIREMENTS[source]
        }
        named = {canonicalize_name(home) for module in modules for home in homes[module]}
        if extra == "otel":  # whose packages share one module
            assert named > direct
        else:
            assert named == direct - {"quorumlog", "grpcio"}  # `server` only narrows the range of grpcio


def test_a_failed_import_is_explained_if_an_extra_brings_the_module() -> None:
    explained = missing_extra(ModuleNotFoundError("...", name="rich.console"))
    assert str(explained) == 'this requires rich (not installed): pip install "quorumlog[cli]"'
    assert missing_extra(ModuleNotFoundError("...", name="quorumlog.rich")) is None
    assert missing_extra(ImportError("...")) is None
    require("cli", "a test")
    with pytest.raises(MissingExtra, match=r"^a test requires no_such_module .*\[cli\]") as raised:
        require("cli", "a test", "yaml", "no_such_module")
    assert missing_extra(raised.value) is raised.value


@pytest.mark.slow
def test_clients_and_embedded_logs_load_nothing_of_an_extra() -> None:
    """pysyncobj, in an embedded log, looks for cryptography by itself; gRPC for grpc_reflection."""
    program = """
import sys, quorumlog.client
quorumlog.client.Client
print(*sys.modules)
import quorumlog.embedded
print(*sys.modules)
"""
    said = subprocess.run([sys.executable, "-c", program], check=True, capture_output=True, text=True).stdout
    client, embedded = (set(line.split()) for line in said.splitlines())
    of_extras = {module for modules in EXTRAS.values() for module in modules} - {"grpc_reflection"}
    assert client & (of_extras | {"click", "grpc_reflection.v1alpha", "pysyncobj"}) == set()
    assert embedded & (of_extras | {"click", "grpc_reflection.v1alpha"}) <= {"cryptography"}
