"""Every mutant finds its place in the code, and the workshop tells noticed mutants from unnoticed ones."""

from __future__ import annotations

import ast
from dataclasses import replace
from pathlib import Path

import pytest

from tests.explore.mutants.catalogue import MUTANTS
from tests.explore.mutants.mutant import CannotPlant, Edit, Mutant, Runs
from tests.explore.mutants.progress import Progress
from tests.explore.mutants.workshop import Unsound, Workshop

ROOT = Path(__file__).resolve().parents[3]


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda each: each.name)
def test_a_mutant_finds_its_place(mutant: Mutant) -> None:
    for file, planted in mutant.planted(ROOT).items():
        assert planted != file.read_text("utf-8")
        ast.parse(planted)
    assert mutant.tests or "tests" in mutant.unseen
    for test in mutant.tests:
        path, *names = test.split("::")
        assert not path.startswith("tests/") or (ROOT / path).exists()
        assert all(f" {name}" in (ROOT / path).read_text("utf-8") for name in names)


def test_names_are_unique() -> None:
    names = [mutant.name for mutant in MUTANTS]
    assert len(names) == len(set(names)) >= 28


SOURCE = """
class Account:
    def may_pay(self, sum):
        return sum <= self.balance

    def may_owe(self, sum):
        return sum <= self.balance
"""


def _edit(function: str, before: str) -> Edit:
    return Edit("toy.py", function, before, "True")


def test_only_the_named_function_changes() -> None:
    planted = _edit("Account.may_owe", "sum <= self.balance").planted(SOURCE)
    assert planted.count("sum <= self.balance") == 1
    assert planted.index("return True") > planted.index("may_owe")


def test_several_edits_of_one_file_add_up(tmp_path):
    (tmp_path / "toy.py").write_text(SOURCE)
    check = "sum <= self.balance"
    mutant = Mutant(
        "toy", "toy.py", "Account.may_pay", check, "True", (), also=[_edit("Account.may_owe", check)]
    )
    assert mutant.planted(tmp_path) == {tmp_path / "toy.py": SOURCE.replace(check, "True")}


@pytest.mark.parametrize(
    ("function", "before"),
    [("Account.may_lend", "sum"), ("Account.may_owe", "sum < self.balance"), ("Account.may_owe", "sum")],
    ids=["no such function", "no such text", "twice"],
)
def test_what_has_moved_is_said(function: str, before: str) -> None:
    with pytest.raises(CannotPlant, match="toy"):
        _edit(function, before).planted(SOURCE)


def test_a_pass_resumes_after_the_mutants_that_were_noticed(tmp_path):
    first, second = MUTANTS[:2]
    Progress(tmp_path / "pass").record(first, "tests")
    later = Progress(tmp_path / "pass")
    assert later.has(first, "tests")
    assert not later.has(first, "runs")
    assert not later.has(second, "tests")
    assert not later.has(replace(first, after="changed"), "tests")
    later.clear()
    assert not later.has(first, "tests")


@pytest.mark.long
def test_a_workshop_runs_the_code_of_its_copy(tmp_path: Path) -> None:
    canary = Mutant(
        "canary",
        "proto/entry.py",
        "command_fragment",
        "return ",
        "return b'planted' or ",
        ("tests/unit/proto/test_entry.py",),
    )
    file = ROOT / canary.path
    before = file.read_text("utf-8")
    with Workshop(ROOT, tmp_path) as shop:
        assert shop.noticed_by_tests(canary).startswith("tests/unit/proto/test_entry.py::test_")
        assert shop.noticed_by_tests(replace(canary, after="return None or ")) is None
        (tmp_path / "checkout" / "tests" / "test_broken.py").write_text("def test_it(): assert 1 == 2")
        with pytest.raises(Unsound, match="fails without the mutant"):
            shop.noticed_by_tests(replace(canary, tests=("tests/test_broken.py",)))
        with pytest.raises(Unsound, match="no test or seed failed"):
            shop.noticed_by_tests(replace(canary, tests=("tests/missing",)))
    assert file.read_text("utf-8") == before
    assert not any(tmp_path.iterdir())


@pytest.fixture(scope="module")
def workshop(tmp_path_factory):
    with Workshop(ROOT, tmp_path_factory.mktemp("workshop")) as shop:
        yield shop


@pytest.mark.long
def test_a_transcript_that_changes_notices_nothing(workshop):
    transcript = "tests/unit/raft/test_transcripts.py::test_read_index"
    reworded = Mutant(
        "reworded", "tests/unit/raft/story.py", "in_words", "still lead?", "lead?", (transcript,)
    )
    assert workshop.noticed_by_tests(reworded) is None
    assert workshop.noticed_by_tests(replace(reworded, after='" + 1 + "')) == transcript


@pytest.mark.long
@pytest.mark.timeout(1200)  # up to 100 seeds of about 5 s
@pytest.mark.parametrize(
    "mutant", [each for each in MUTANTS if each.runs.seeds < Runs().seeds], ids=lambda each: each.name
)
def test_random_runs_notice_a_mutant_within_its_few_seeds(workshop, mutant):
    assert workshop.noticed_by_runs(mutant)
