"""Every log event has a fixed name, which docs/log-events.md lists. See node/logs/events.py."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping

import pytest

from quorumlog.node.logs.events import REWORDED
from tests.compat.previous import COMMITS
from tests.compat.previous.build import CHECKOUT, released_build
from tests.compat.release.surfaces import events

RENAMED = "f248bb0"  # the last release before the names were fixed
PAGE = (CHECKOUT.source / "docs" / "log-events.md").read_text()
ROWS = re.findall(r"^\| `(\S+)` \|(.*)\|$", PAGE, re.MULTILINE)

Lines = Iterable[Mapping[str, str]]


@pytest.fixture(scope="module")
def lines() -> Lines:
    return events.surface()


def lines_of(commit: str) -> Lines:
    return json.loads(released_build(commit).python(events.__file__))


def names(lines: Lines) -> set[str]:
    return {line["event"] for line in lines}


def test_each_log_call_has_a_listed_name(lines: Lines) -> None:
    listed = [name for name, _ in ROWS]
    assert names(lines) == set(listed), "see node/logs/events.py"
    assert listed == sorted(set(listed))
    assert set(REWORDED.values()) <= set(listed)


def test_different_messages_have_different_names(lines: Lines) -> None:
    words_by_name: dict[str, list[str]] = {}
    for line in lines:
        words = re.findall(r"[a-z]{2,}", line["message"])
        assert words, line
        assert words_by_name.setdefault(line["event"], words) == words, line


@pytest.mark.slow
@pytest.mark.parametrize("commit", COMMITS[COMMITS.index(RENAMED) + 1 :])
def test_the_events_of_a_release_keep_their_name_logger_and_keys(commit: str, lines: Lines) -> None:
    old, new = (
        {(line["logger"], line["event"], key) for line in each for key in line}
        for each in (lines_of(commit), lines)
    )
    assert ("quorumlog.node.node", "node.stopping", "message") in old
    assert old - new == set()


@pytest.mark.slow
def test_the_page_has_every_name_from_before_they_were_fixed(lines: Lines) -> None:
    former = {name for _, cell in ROWS for name in re.findall(r"`(\S+)`", cell)}
    assert names(lines_of(RENAMED)) - names(lines) == former
