"""docs/dependencies.md, pyproject.toml and the modules that errors name say the same."""

from __future__ import annotations

import importlib.util
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterable
from dataclasses import dataclass
from importlib.metadata import Distribution, distribution, packages_distributions
from pathlib import Path
from types import ModuleType

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from quorumlog.proto.extras import EXTRAS, MissingExtra, missing_extra, require

ROOT = Path(__file__).parents[3]
PAGE = ROOT / "docs" / "dependencies.md"
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
REQUIREMENTS: dict[str, list[str]] = {
    "always": PROJECT["dependencies"],
    **{extra: PROJECT["optional-dependencies"][extra] for extra in EXTRAS},
}

PACKAGES_MAX = 12
MEGABYTES_MAX = 45

_SECTION = re.compile(r"^### (\w+)$(.*?)(?=^##|\Z)", re.MULTILINE | re.DOTALL)
_ROW = re.compile(r"^\| ([a-z\d-]+) \| ([\d.]+) \| (\d+) \| (.+?) \| (.*?) ?\|$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Row:
    """What the page says of one package."""

    name: str
    megabytes: float
    licence: str
    reason: str


def rows() -> dict[str, list[Row]]:
    """Return the page's rows by the extra that installs them; "always": by none."""
    return {
        title.lower(): [
            Row(name, float(size), licence, reason) for name, size, _, licence, reason in _ROW.findall(text)
        ]
        for title, text in _SECTION.findall(PAGE.read_text())
    }


def installed_by(requirements: Iterable[str]) -> set[str]:
    """Return the packages that these requirements install, with all that those need."""
    names: set[str] = set()
    waiting = [Requirement(each) for each in requirements]
    while waiting:
        requirement = waiting.pop()
        name = canonicalize_name(requirement.name)
        if requirement.marker is not None and not requirement.marker.evaluate({"extra": ""}):
            continue
        if name == "quorumlog":
            waiting += [Requirement(each) for extra in requirement.extras for each in REQUIREMENTS[extra]]
        elif name not in names:
            names.add(name)
            waiting += map(Requirement, distribution(name).requires or ())
    return names


@pytest.fixture(scope="module")
def measuring() -> ModuleType:
    """tools/dependencies.py."""
    spec = importlib.util.spec_from_file_location("dependencies", ROOT / "tools" / "dependencies.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def test_the_page_has_a_row_for_each_package() -> None:
    found = rows()
    assert set(found) == set(REQUIREMENTS)
    always = installed_by(REQUIREMENTS["always"])
    compression = installed_by(REQUIREMENTS["compression"])
    assert {row.name for row in found["always"]} == always | {"quorumlog"}
    assert {row.name for row in found["compression"]} == compression - always
    assert {row.name for row in found["cli"]} == installed_by(REQUIREMENTS["cli"]) - always
    assert {row.name for row in found["otel"]} == installed_by(REQUIREMENTS["otel"]) - always
    assert {row.name for row in found["server"]} == (
        installed_by(REQUIREMENTS["server"]) - always - compression
    )
    assert {row.name for row in found["kafka"]} == (
        installed_by(REQUIREMENTS["kafka"]) - always - installed_by(REQUIREMENTS["server"])
    )
    assert all(row.reason for section in found.values() for row in section)


def test_what_everybody_installs_is_small() -> None:
    always = rows()["always"]
    megabytes = sum(row.megabytes for row in always)
    assert len(always) <= PACKAGES_MAX
    assert megabytes <= MEGABYTES_MAX
    said = re.search(r"(\d+) packages and (\d+) MB\. ", PAGE.read_text())
    assert said is not None
    assert (int(said[1]), int(said[2])) == (len(always), pytest.approx(megabytes, abs=2))


def test_the_page_says_what_packages_weigh_and_under_which_licence(measuring: ModuleType) -> None:
    found = {row.name: row for section in rows().values() for row in section if row.name != "quorumlog"}
    assert set(found) == set(measuring.IMPORTED)
    for row in found.values():
        package: Distribution = distribution(row.name)
        # Sizes differ by platform and version: what counts is whether a package is large.
        assert row.megabytes == pytest.approx(measuring.size_of(package) / 1e6, rel=0.5, abs=1), row.name
        expression = package.metadata.get("License-Expression")
        assert row.licence == (expression or row.licence), row.name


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
            assert named == direct - {"quorumlog"}


def test_a_failed_import_is_explained_if_an_extra_brings_the_module() -> None:
    explained = missing_extra(ModuleNotFoundError("...", name="rich.console"))
    assert str(explained) == 'this requires rich (not installed): pip install "quorumlog[cli]"'
    assert missing_extra(ModuleNotFoundError("...", name="quorumlog.rich")) is None
    assert missing_extra(ImportError("...")) is None
    require("cli", "a test")
    with pytest.raises(MissingExtra, match=r"^a test requires no_such_module .*\[cli\]") as raised:
        require("cli", "a test", "yaml", "no_such_module")
    assert missing_extra(raised.value) is raised.value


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
