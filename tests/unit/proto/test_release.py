"""The rule for which releases work together."""

import re
import tomllib

import pytest

from quorumlog.proto.release import OLDEST_RELEASE, RELEASE, why_too_old
from tools.release.source import TOP


def test_the_release_is_the_version_of_the_package():
    assert tomllib.loads((TOP / "pyproject.toml").read_text())["project"]["version"] == RELEASE


def test_the_oldest_release_is_the_one_before_this_one():
    """With a new version, move OLDEST_RELEASE, and delete what only the release before it needed."""
    listed = re.findall(r"^## (\d+\.\d+)\.", (TOP / "CHANGELOG.md").read_text(), re.MULTILINE)
    ours, before, *_ = dict.fromkeys(listed)
    assert RELEASE.startswith(f"{ours}.")
    assert f"{before}.0" == OLDEST_RELEASE


@pytest.mark.parametrize("release", [OLDEST_RELEASE, RELEASE, f"{OLDEST_RELEASE}rc1", "0.100.0", "1.0.0"])
def test_the_release_before_and_all_later_ones_are_accepted(release):
    assert why_too_old("node n2", release) is None


@pytest.mark.parametrize(
    ("release", "shown"),
    [("0.7.12", "0.7.12"), ("0.1.0", "0.1.0"), ("", "''"), ("a\nb", "'a\\nb'"), ("9" * 5000, "9" * 40)],
    ids=lambda each: each[:8],
)
def test_a_refusal_names_both_releases_and_what_to_do(release, shown):
    assert why_too_old("node n2", release) == (
        f"node n2 runs quorumlog {shown}, but {RELEASE} works only with {OLDEST_RELEASE} or later: "
        "upgrade node n2"
    )
