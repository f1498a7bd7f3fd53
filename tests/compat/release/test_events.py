"""Every log event has a fixed name. See node/logs/events.py."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping

import pytest

from quorumlog.node.logs.events import REWORDED
from tests.compat.previous.build import released_build
from tests.compat.release import accepted
from tools.generate import log_calls

Lines = Iterable[Mapping[str, str]]


@pytest.fixture(scope="module")
def lines() -> Lines:
    return log_calls.json_lines()


def names(lines: Lines) -> set[str]:
    return {line["event"] for line in lines}


def test_the_reworded_events_exist(lines: Lines) -> None:
    assert set(REWORDED.values()) <= names(lines)


def test_different_messages_have_different_names(lines: Lines) -> None:
    words_by_name: dict[str, list[str]] = {}
    for line in lines:
        words = re.findall(r"[a-z]{2,}", line["message"])
        assert words, line
        assert words_by_name.setdefault(line["event"], words) == words, line


@pytest.mark.slow
def test_the_events_of_the_last_release_keep_their_name_logger_and_keys(lines: Lines) -> None:
    old, new = (
        {(line["logger"], line["event"], key) for line in each for key in line}
        for each in (json.loads(released_build().python("-P", log_calls.__file__)), lines)
    )
    assert ("quorumlog.node.node", "node.stopping", "message") in old
    accepted.check({event for _, event, _ in old - new}, accepted.EVENTS)
