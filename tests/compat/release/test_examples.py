"""The Python examples of the last release run on this checkout's package, driven by its own tests."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

import pytest

from quorumlog.testing.cluster import LocalCluster
from tests.compat.previous.build import CHECKOUT, Build, patched_build, released_build

pytestmark = pytest.mark.slow

DASK = "dask_count.py"
# Their own tests are in system suites, whose fixtures are not available here.
IN_SYSTEM_SUITES = {DASK, "postgres_relay.py"}


def example_tests(build: Build) -> Path:
    return build.source / "tests" / "cluster" / "examples"


def untested_examples(build):
    tests = "".join(file.read_text() for file in example_tests(build).glob("*.py"))
    return {file.name for file in (build.source / "examples").glob("*.py") if f'"{file.stem}"' not in tests}


def run_examples(release: Build, package: Build, directory: Path, *options: str) -> str:
    """The source of a release has no `quorumlog`; on the path it supplies only the helpers of its tests."""
    (directory / "pytest.ini").write_text(
        "[pytest]\naddopts = -p no:hypothesispytest\nfilterwarnings = ignore::pytest.PytestUnknownMarkWarning"
    )
    own = ["-c", str(directory / "pytest.ini"), f"--basetemp={directory / 'tmp'}", "--noconftest", "-q"]
    build = replace(package, path=(*package.path, release.source))
    return build.python("-m", "pytest", *own, *options, str(example_tests(release)), units=280)


@pytest.mark.long
def test_the_examples_of_the_last_release_run(tmp_path: Path) -> None:
    release = released_build()
    assert untested_examples(release) <= IN_SYSTEM_SUITES
    assert re.search(
        r"^\d+ passed(, \d+ warnings?)? in ", run_examples(release, CHECKOUT, tmp_path), re.MULTILINE
    )


def test_the_next_release_has_example_tests() -> None:
    assert untested_examples(CHECKOUT) == IN_SYSTEM_SUITES


@pytest.mark.long
def test_the_dask_example_of_the_last_release_runs(tmp_path, monkeypatch):
    pytest.importorskip("distributed")  # in the integration extra, which `make test-all` does not install
    example = released_build().source / "examples" / DASK
    with LocalCluster(tmp_path, count=1) as nodes:
        topic = nodes.topic()
        with nodes.client().producer() as producer:
            producer.send_many(topic, [b'{"drink":"tea"}', b'{"drink":"mate"}', b'{"drink":"tea"}'])
        monkeypatch.setenv("QUORUMLOG_SERVERS", nodes.servers)
        assert CHECKOUT.python(str(example), topic, "drink") == "tea 2\nmate 1\n"


@pytest.mark.long
def test_a_break_is_found(tmp_path: Path) -> None:
    broken = patched_build(tmp_path, "from quorumlog.client import Record\ndel Record.datetime")
    with pytest.raises(AssertionError, match="has no attribute 'datetime'"):
        run_examples(released_build(), broken, tmp_path, "-k", "account")
