"""Attaches the logs of a test's clusters to its failure."""

from __future__ import annotations

from typing import Protocol

import pytest


class HasLogs(Protocol):
    """A cluster of any kind."""

    def logs(self) -> str:
        """What its nodes said last."""


# The clusters that a test uses, kept with the test for the report of its failure.
SHOWN_ON_FAILURE = pytest.StashKey[list[HasLogs]]()
