"""`.ci/run` reports every failure, repeats and resumes, and leaves no test out; its gate is fixed."""

import re
import subprocess
import sys
import tomllib
from dataclasses import replace

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support.data_guards import DATA_GUARDS
from tests.support.docs.pages import blocks
from tests.support.tiers import TIERS, gate_tiers, sample_of
from tests.support.user_promises import BY_FILE, covers
from tools.ci.__main__ import Run, search_seed, steps_left
from tools.ci.needs import CONSTRAINTS
from tools.ci.passes import Passes
from tools.ci.record import Record
from tools.ci.seed import GATE_SEED, TOP, VARIABLE, current_seed
from tools.ci.steps import SUITES, Step, all_steps, gate_steps


def step(name, directory, code=""):
    """A step that notes each of its runs."""
    note = f"print({name!r}, file=open({str(directory / 'ran')!r}, 'a'), flush=True)"
    return Step(name, (sys.executable, "-c", f"{note}\n{code}"), needs=())


def git(checkout, *arguments):
    identity = "-c", "user.name=a", "-c", "user.email=a@example.com"
    done = subprocess.run(
        ["git", *identity, *arguments], cwd=checkout, check=True, capture_output=True, text=True
    )
    return done.stdout.strip()


def commit(directory, text):
    """Commit a change in the checkout below `directory`, and return the commit."""
    (checkout := directory / "checkout").mkdir(exist_ok=True)
    (checkout / "file").write_text(text)
    for arguments in (["init"], ["add", "."], ["commit", f"--message={text}"]):
        git(checkout, *arguments)
    return git(checkout, "rev-parse", "HEAD")


def passes_in(directory):
    if not (directory / "checkout").exists():
        commit(directory, "first")
    return Passes(directory / "passes.json", directory / "checkout")


def execute(steps, directory, record=None, *, repeats=False):
    """Return the exit code, the steps that ran, and the saved record."""
    (directory / "ran").write_text("")
    record = record or Record(7, [each.name for each in steps])
    code = Run(record, passes_in(directory), steps, directory, repeats=repeats).execute()
    return code, (directory / "ran").read_text().split(), Record.load(directory / "record.json")


def test_every_step_runs_after_a_failure_and_only_failed_steps_are_repeated(tmp_path):
    absent = Step("absent", ("no-such-program",), needs=())
    steps = [step("a", tmp_path, "exit(1)"), absent, step("b", tmp_path), step("c", tmp_path, "exit(5)")]
    code, ran, record = execute(steps, tmp_path)
    assert (code, ran, list(record.failed)) == (1, ["a", "b", "c"], ["a", "absent", "c"])
    fixed = [step(each.name, tmp_path) for each in steps]
    code, ran, record = execute(fixed, tmp_path, record, repeats=True)
    assert (code, ran, record.failed) == (0, ["a", "absent", "c"], {})


@pytest.mark.long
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


@pytest.mark.long
def test_a_failed_case_outside_the_sample_is_repeated(tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = sample")
    note = f"print(case, file=open({str(tmp_path / 'ran')!r}, 'a'), flush=True)"
    (tmp_path / "test_it.py").write_text(
        "import pytest\n@pytest.mark.sample(2)\n@pytest.mark.parametrize('case', 'ab')\n"
        f"def test_it(case): {note}; assert False"
    )
    plugins = "-p", "tests.support.skips", "-p", "tests.support.tiers"
    program = sys.executable, "-m", "pytest", *plugins, "--tier=rest", str(tmp_path)
    steps = [Step("tests", program, (), "arguments", (("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1"),))]
    code, ran, record = execute(steps, tmp_path)
    assert (code, len(ran)) == (1, 1)
    assert execute(steps, tmp_path, record, repeats=True)[:2] == (1, ran)


def test_an_interrupted_run_fails_and_continues_after_further_commits(tmp_path, capsys):
    interrupt = "import os, signal; os.kill(os.getppid(), signal.SIGINT)"
    steps = [step("a", tmp_path), step("b", tmp_path, interrupt), step("c", tmp_path)]
    first, names = commit(tmp_path, "first"), ["a", "b", "c"]
    assert execute(steps, tmp_path)[:2] == (1, ["a", "b"])
    second = commit(tmp_path, "second")
    assert steps_left(names, passes_in(tmp_path), second) == names
    left = steps_left(names, passes_in(tmp_path), first)
    assert f"passed at {first[:8]} with {VARIABLE}=7" in capsys.readouterr().out
    steps[1] = step("b", tmp_path)
    assert execute(steps, tmp_path, Record(8, left))[:2] == (0, ["b", "c"])
    assert passes_in(tmp_path).last == {"a": (first, 7), "b": (second, 8), "c": (second, 8)}
    assert steps_left(names, passes_in(tmp_path), second) == ["a"]
    with pytest.raises(ValueError, match="not a commit"):
        steps_left(names, passes_in(tmp_path), "absent")


def test_only_the_pass_of_a_commit_with_a_fresh_seed_is_kept_and_a_failure_revokes_it(tmp_path):
    edit = f"open({str(tmp_path / 'checkout' / 'untracked')!r}, 'w').close()"
    execute([step("gate", tmp_path)], tmp_path, Record(GATE_SEED, ["gate"]))
    execute([step(name, tmp_path, code) for name, code in (("a", ""), ("b", ""), ("edits", edit))], tmp_path)
    execute([step("dirty", tmp_path), step("b", tmp_path, "raise SystemExit(1)")], tmp_path)
    assert list(passes_in(tmp_path).last) == ["a"]


def coverage_of(steps):
    """Return the pairs of tier and folder that these steps run with the pinned versions."""
    covered = {("quick", f"tests/{each}") for each in ("unit", "explore", "simulated", "compat", "cluster")}
    assert {folder for _, folder in covered} == set(project()["tool"]["pytest"]["ini_options"]["testpaths"])
    if ("make", "test") not in [each.program for each in steps]:
        covered.clear()
    for each in steps:
        if each.program[0] == ".venv/bin/python" and each.name != "plain-posix":
            tiers = [tier for tier in TIERS if f"--tier={tier}" in each.program]
            covered |= {(tier, word) for tier in tiers for word in each.program if word.startswith("tests/")}
    return covered


def tiers_of(file, covered):
    return {tier for tier, folder in covered if file.is_relative_to(TOP / folder)}


def test_all_runs_each_tier_of_each_test_file():
    covered = coverage_of(all_steps())
    for file in (TOP / "tests").rglob("test_*.py"):
        assert tiers_of(file, covered) == set(TIERS), file


def test_the_gates_steps_are_among_all_steps():
    every = all_steps()
    assert len({each.name for each in every}) == len(every)
    assert [each for each in every if each in gate_steps()] == gate_steps()


def test_the_gate_has_a_quick_case_of_each_suite_that_needs_no_other_toolchain():
    (system,) = (each for each in gate_steps() if each.name == "system")
    for suite in SUITES.keys() - {"languages", "kafka_suites"}:
        assert f"tests/system/{suite}" in system.program
        assert any(
            "mark.quick" in file.read_text() for file in (TOP / "tests/system" / suite).glob("test_*.py")
        )


def test_the_gate_has_a_fixed_seed_and_all_a_fresh_one_unless_it_has_failed(monkeypatch):
    monkeypatch.delenv(VARIABLE, raising=False)
    assert current_seed() == GATE_SEED
    last = Record(7, ["a", "b"], failed={"a": 1.0})
    assert search_seed(last) == 7
    others = [None, replace(last, seed=GATE_SEED), replace(last, failed={})]
    assert len({GATE_SEED, 7, *map(search_seed, others)}) == 2 + len(others)


def test_a_sample_has_one_case_of_each_block():
    assert [case // 4 for case in sample_of("test", range(10), 4)] == [0, 1, 2]
    assert sample_of("test", ["only"], 8) == ["only"]


def collected(directory, file, marker, seed="1"):
    """Return the exit code and the cases that the gate selects from a file with this marker."""
    (directory / "pytest.ini").write_text("[pytest]\nmarkers =\n  sample\n  long\n  slow")
    (directory / file).parent.mkdir(parents=True, exist_ok=True)
    cases = "@pytest.mark.parametrize('case', range(12))"
    (directory / file).write_text(f"import pytest\n@pytest.mark.{marker}\n{cases}\ndef test_it(case): pass")
    command = [sys.executable, "-m", "pytest", "-p", "tests.support.tiers", "--tier=slow", "--co", "-q", file]
    variables = {"PYTHONPATH": str(TOP), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", VARIABLE: seed}
    ended = subprocess.run(command, cwd=directory, env=variables, capture_output=True, text=True, check=False)
    return ended.returncode, re.findall(r"test_it\[(\d+)", ended.stdout)


@pytest.mark.slow
def test_the_gate_selects_the_same_cases_with_every_seed(tmp_path):
    first, second = (collected(tmp_path, "tests/unit/test_new.py", "sample(4)", seed) for seed in "12")
    assert first == second
    assert len(first[1]) == 3


@pytest.mark.slow
@pytest.mark.parametrize("marker", ["long", "sample(4)", "sample(4, reason='more seeds')"])
def test_a_guard_of_data_leaves_the_gate_only_with_a_reason(tmp_path, marker):
    expected = pytest.ExitCode.OK if "reason" in marker else pytest.ExitCode.USAGE_ERROR
    assert collected(tmp_path, "tests/unit/storage/test_new.py", marker)[0] == expected


@pytest.mark.slow
@pytest.mark.parametrize(
    ("file", "marker", "is_kept"),
    [
        ("tests/unit/node/test_access.py", "slow", True),
        ("tests/unit/node/test_access.py", "long(reason='it takes long')", False),
        ("tests/unit/node/test_access.py", "sample(4, reason='more seeds')", False),
        ("tests/system/docs/test_frameworks.py", "slow", False),
    ],
)
def test_the_test_of_a_promise_cannot_leave_the_gate(tmp_path, file, marker, is_kept):
    assert collected(tmp_path, file, marker)[0] == (
        pytest.ExitCode.OK if is_kept else pytest.ExitCode.USAGE_ERROR
    )


@pytest.mark.slow
def test_each_entry_of_the_promises_names_a_test():
    command = [
        sys.executable,
        "-m",
        "pytest",
        "--tier=quick",
        "--tier=slow",
        "--collect-only",
        "-q",
        *BY_FILE,
    ]
    ended = subprocess.run(command, cwd=TOP, capture_output=True, text=True, check=False)
    assert ended.returncode == pytest.ExitCode.OK, ended.stdout + ended.stderr
    tests = ended.stdout.splitlines()
    entries = [entry for each in BY_FILE.values() for entry in each]
    assert [entry for entry in entries if not any(covers(entry, test) for test in tests)] == []


def test_a_step_of_the_gate_runs_each_file_of_the_promises():
    covered = coverage_of(gate_steps())
    for file in BY_FILE:
        assert tiers_of(TOP / file, covered) >= set(gate_tiers(file)), file


def test_the_gate_runs_the_readmes_make_commands():
    commands = [tuple(line.split()[:2]) for line in blocks(TOP / "README.md")[0].text.splitlines()]
    assert set(commands) <= {each.program[:2] for each in gate_steps()}


def test_no_step_of_the_gate_installs_the_newest_versions():
    assert not [each.name for each in gate_steps() if "tests/system/newest_versions" in each.program]


def test_each_pattern_of_the_data_guards_has_a_file():
    for folder, patterns in DATA_GUARDS.items():
        for pattern in patterns.split():
            assert any((TOP / "tests" / folder).glob(f"test_{pattern}.py")), (folder, pattern)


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
