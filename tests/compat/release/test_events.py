"""Every log event has a fixed name. See node/logs/events.py."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping

import pytest

from quorumlog.node.logs.events import REWORDED
from tests.compat.previous import COMMITS
from tests.compat.previous.build import CHECKOUT, released_build
from tests.compat.release.accepted import REMOVED_EVENTS
from tools.generate import log_calls

RENAMED = "f248bb0"  # the last release before the names were fixed
PAGE = (CHECKOUT.source / "docs" / "reference" / "compatibility.md").read_text()
ROWS = re.findall(r"^\| `(\S+)` \|(.*)\|$", PAGE.partition("## Renamed log events")[2], re.MULTILINE)

Lines = Iterable[Mapping[str, str]]


@pytest.fixture(scope="module")
def lines() -> Lines:
    return log_calls.json_lines()


def lines_of(commit: str) -> Lines:
    return json.loads(released_build(commit).python("-P", log_calls.__file__))


def names(lines: Lines) -> set[str]:
    return {line["event"] for line in lines}


def test_the_renamed_and_reworded_events_exist(lines: Lines) -> None:
    assert {*REWORDED.values(), *(name for name, _ in ROWS)} <= names(lines)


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
    assert {event for _, event, _ in old - new} <= REMOVED_EVENTS


@pytest.mark.slow
def test_the_page_has_every_name_from_before_they_were_fixed(lines: Lines) -> None:
    former = {name for _, cell in ROWS for name in re.findall(r"`(\S+)`", cell)}
    assert names(lines_of(RENAMED)) - names(lines) - REMOVED_EVENTS == former
