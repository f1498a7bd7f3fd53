"""`.ci/run` reports every failure, repeats and resumes, and leaves no test out; its seed follows the code."""

import subprocess
import sys
import tomllib
from collections import Counter

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support import seeds
from tests.support.tiers import TIERS, is_sampled
from tools.ci.__main__ import Run, resumed
from tools.ci.needs import CONSTRAINTS
from tools.ci.record import Record, fingerprint_of
from tools.ci.seed import TOP, seed_of
from tools.ci.steps import ROTATION, Step, all_steps, usual_steps


def step(name, directory, code=""):
    """A step that notes each of its runs."""
    note = f"print({name!r}, file=open({str(directory / 'ran')!r}, 'a'), flush=True)"
    return Step(name, (sys.executable, "-c", f"{note}\n{code}"), needs=())


def execute(steps, directory, record=None, *, repeats=False):
    """Return the exit code, the steps that ran, and the saved record."""
    (directory / "ran").write_text("")
    record = record or Record("files", 7, [each.name for each in steps])
    code = Run(record, steps, directory, repeats=repeats).execute()
    return code, (directory / "ran").read_text().split(), Record.load(directory / "record.json")


def test_every_step_runs_after_a_failure_and_only_failed_steps_are_repeated(tmp_path):
    absent = Step("absent", ("no-such-program",), needs=())
    steps = [step("a", tmp_path, "exit(1)"), absent, step("b", tmp_path), step("c", tmp_path, "exit(5)")]
    code, ran, record = execute(steps, tmp_path)
    assert (code, ran, list(record.failed)) == (1, ["a", "b", "c"], ["a", "absent", "c"])
    fixed = [step(each.name, tmp_path) for each in steps]
    code, ran, record = execute(fixed, tmp_path, record, repeats=True)
    assert (code, ran, record.failed) == (0, ["a", "absent", "c"], {})


@pytest.mark.slow
def test_only_the_failed_tests_of_a_step_are_repeated(tmp_path, capfd):
    (tmp_path / "pytest.ini").touch()
    note = f"print(case, file=open({str(tmp_path / 'ran')!r}, 'a'), flush=True)"
    (tmp_path / "test_it.py").write_text(
        "import pytest\n@pytest.mark.parametrize('case', 'abc')\n"
        f"def test_it(case): {note}; assert case == 'b'"
    )
    program = sys.executable, "-m", "pytest", "-p", "tests.support.skips", str(tmp_path)
    steps = [Step("tests", program, (), "arguments", (("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1"),))]
    code, ran, record = execute(steps, tmp_path)
    assert (code, ran) == (1, ["a", "b", "c"])
    assert "test_it.py::test_it[c]" in capfd.readouterr().out.rpartition("== results")[2]
    assert execute(steps, tmp_path, record, repeats=True)[:2] == (1, ["a", "c"])
    assert execute(steps, tmp_path)[:2] == (1, ["a", "b", "c"])


def test_an_interrupted_run_fails_and_resumes_with_the_same_files_and_seed(tmp_path):
    interrupt = "import os, signal; os.kill(os.getppid(), signal.SIGINT)"
    steps = [step("a", tmp_path), step("b", tmp_path, interrupt), step("c", tmp_path)]
    code, ran, last = execute(steps, tmp_path)
    assert (code, ran, last.left) == (1, ["a", "b"], ["b", "c"])
    assert resumed(Record("other files", 7, last.planned), last).left == ["a", "b", "c"]
    assert resumed(Record("files", 8, last.planned), last).left == ["a", "b", "c"]
    steps[1] = step("b", tmp_path)
    code, ran, last = execute(steps, tmp_path, resumed(Record("files", 7, last.planned), last))
    assert (code, ran) == (0, ["b", "c"])
    assert resumed(Record("files", 7, last.planned), last).left == ["a", "b", "c"]


def test_all_runs_each_tier_of_each_test_file():
    covered = {
        ("quick", folder) for folder in ("tests/unit", "tests/explore", "tests/compat", "tests/cluster")
    }
    assert {folder for _, folder in covered} == set(project()["tool"]["pytest"]["ini_options"]["testpaths"])
    for each in all_steps():
        if each.program[0] == ".venv/bin/python" and each.name != "plain-posix":
            tiers = [tier for tier in TIERS if f"--tier={tier}" in each.program]
            covered |= {(tier, word) for tier in tiers for word in each.program if word.startswith("tests/")}
    for file in (TOP / "tests").rglob("test_*.py"):
        assert {tier for tier, folder in covered if file.is_relative_to(TOP / folder)} == set(TIERS), file


@pytest.mark.parametrize("seed", range(len(ROTATION)))
def test_the_usual_steps_are_among_all_steps(seed):
    every = all_steps()
    assert len({each.name for each in every}) == len(every)
    assert [each for each in every if each in usual_steps(seed)] == usual_steps(seed)


def test_a_sample_has_one_case_of_each_block_and_every_case_gets_its_turn(monkeypatch):
    turns = Counter()
    for seed in range(100):
        monkeypatch.setattr(seeds, "SEED", seed)
        chosen = [case for case in range(12) if is_sampled("test", case, 4)]
        assert [case // 4 for case in chosen] == [0, 1, 2]
        turns.update(chosen)
    assert min(turns[case] for case in range(12)) > 10


def test_the_seed_follows_the_product_and_the_fingerprint_every_file(tmp_path):
    def git(*arguments):
        identity = "-c", "user.name=a", "-c", "user.email=a@example.com"
        subprocess.run(["git", *identity, *arguments], cwd=tmp_path, check=True, capture_output=True)

    def commit(*folders):
        for folder in folders:
            (tmp_path / folder).mkdir(exist_ok=True)
            with (tmp_path / folder / "file").open("a") as file:
                file.write("more")
        git("add", ".")
        git("commit", "--message=more")
        return seed_of(tmp_path)

    product = "proto", "storage", "raft", "node", "quorumlog"
    git("init")
    first = commit(*product)
    assert commit("docs", "tests") == first
    assert len({first, *map(commit, product)}) == 1 + len(product)
    fingerprints = {fingerprint_of(tmp_path)}
    for name in ("docs/file", "untracked"):
        (tmp_path / name).write_text("changed")
        fingerprints.add(fingerprint_of(tmp_path))
    assert len(fingerprints) == 3


def project():
    return tomllib.loads((TOP / "pyproject.toml").read_text())


def test_every_dependency_is_pinned():
    lines = [line for line in CONSTRAINTS.read_text().splitlines() if not line.startswith("#")]
    pinned = {canonicalize_name(Requirement(line).name) for line in lines}
    table = project()["project"]
    wanted = [
        *table["dependencies"],
        *(each for extra in table["optional-dependencies"].values() for each in extra),
    ]
    assert {canonicalize_name(Requirement(each).name) for each in wanted} - pinned == {"quorumlog"}
