"""The GitHub workflows agree with the project. The CI step `workflows` checks their syntax."""

import re
import subprocess
import tomllib

import pytest
import yaml

from tests.support.project import ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]


def jobs(workflow):
    return yaml.safe_load((ROOT / ".github" / "workflows" / f"{workflow}.yml").read_text())["jobs"]


def test_each_supported_python_is_tested():
    supported = re.findall(r"Python :: (3\.\d+)", "\n".join(PROJECT["classifiers"]))
    assert jobs("test")["test"]["strategy"]["matrix"]["python"] == supported


def test_publishing_needs_the_tests_and_the_owners_consent():
    publishing = [job for name, job in jobs("release").items() if name not in ("test", "build")]
    assert len(publishing) == 2
    for job in publishing:
        assert job["needs"] == ["test", "build"]
        assert job["if"].startswith("vars.PUBLISH_")


@pytest.mark.parametrize(("suffix", "exit_code"), [("", 0), ("1", 1), (".*", 1)])
def test_only_the_tag_of_the_version_is_built(monkeypatch, suffix, exit_code):
    script = next(step["run"] for step in jobs("release")["build"]["steps"] if "run" in step)
    monkeypatch.setenv("GITHUB_REF_NAME", f"v{PROJECT['version']}{suffix}")
    assert subprocess.run(["bash", "-ec", script], cwd=ROOT, check=False).returncode == exit_code


def test_the_search_is_scheduled_and_draws_a_new_seed():
    workflow = yaml.safe_load((ROOT / ".github" / "workflows" / "explore.yml").read_text())
    assert workflow[True]["schedule"]  # YAML reads the key `on` as true
    script = next(step["run"] for step in workflow["jobs"]["search"]["steps"] if "run" in step)
    draw = ["env", "GITHUB_ENV=/dev/null", "bash", "-ec", script]
    lines = {subprocess.check_output(draw, text=True) for _ in range(3)}
    assert len(lines) > 1
    assert all(re.fullmatch(r"QUORUMLOG_TEST_SEED=\d+\n", line) for line in lines)
