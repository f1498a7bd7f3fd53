"""Users are told of every accepted difference from the last release."""

import pytest

from tests.compat.previous.build import CHECKOUT
from tests.compat.release import accepted

TABLES = accepted.PYTHON_API, accepted.PROTOS, accepted.OUTPUT, accepted.EVENTS


def test_the_changelog_announces_each():
    newest = (CHECKOUT.source / "CHANGELOG.md").read_text().split("\n## ")[1]
    actions = " ".join(newest.partition("### Action required")[2].partition("\n### ")[0].split())
    assert [words for table in TABLES for words in table.values() if words not in actions] == []


@pytest.mark.parametrize(("differences", "problem"), [(["a", "b"], "^b"), ([], "remove these")])
def test_a_new_difference_fails_and_so_does_a_stale_entry(differences, problem):
    with pytest.raises(AssertionError, match=problem):
        accepted.check(differences, {"a": "announced"})
