"""Matches topic names against regular expressions without blocking the process.

An expression that might backtrack heavily is evaluated in a child process, with a timeout for each name. A
thread would not help, because `re` holds the GIL and cannot be interrupted.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
import re
import sys
from collections.abc import Sequence
from contextlib import suppress
from subprocess import DEVNULL, PIPE
from typing import Final

from quorumlog.proto.child import python_child

log = logging.getLogger("quorumlog.client")

MATCH_S = 2.0  # for one name
_START_S: Final = 10.0


class Expressions:
    """Matches topic names against a subscription's regular expressions. A timeout counts as no match."""

    def __init__(self, expressions: Sequence[re.Pattern[str]]) -> None:
        self.expressions = list(expressions)
        self._verdicts: dict[str, bool] = {}

    async def matching(self, names: Sequence[str]) -> list[str]:
        """Return the topic names that fully match at least one of the regular expressions."""
        self._verdicts = verdicts = {name: self._verdicts[name] for name in names if name in self._verdicts}
        while new := [name for name in names if name not in verdicts]:
            if all(map(_is_quick, self.expressions)) or not await self._match_in_child(new):
                for name in new:
                    verdicts[name] = any(each.fullmatch(name) for each in self.expressions)
        return [name for name in names if verdicts[name]]

    async def _match_in_child(self, names: Sequence[str]) -> bool:
        """Match topic names against the regular expressions in a child process; False if it cannot start.

        If matching a name times out, that topic is skipped, and the later names are left for the next call.
        """
        words, environment = python_child(f"{__package__}.match_names")
        if getattr(sys, "frozen", False) or "python" not in os.path.basename(words[0] or "").lower():
            return False
        try:
            child = await asyncio.create_subprocess_exec(
                *words, env=environment, stdin=PIPE, stdout=PIPE, stderr=DEVNULL
            )
        except (OSError, NotImplementedError):
            return False
        assert child.stdin is not None
        assert child.stdout is not None
        try:
            expressions = [(each.pattern, each.flags) for each in self.expressions]
            child.stdin.write(json.dumps([expressions, names]).encode())
            child.stdin.close()
            if not await _line(child.stdout, _START_S):
                return False
            for name in names:
                verdict = await _line(child.stdout, MATCH_S)
                self._verdicts[name] = verdict.startswith(b"1")
                if not verdict:
                    log.warning(
                        "skipping topic %s: matching it against the pattern takes more than %g s",
                        name,
                        MATCH_S,
                    )
                    break
            return True
        finally:
            with suppress(ProcessLookupError):
                child.kill()
            await child.communicate()


async def _line(output: asyncio.StreamReader, timeout_s: float) -> bytes:
    """Read a line from the child process, or b"" on timeout. Event loop stalls extend the timeout."""
    for _ in range(10):
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s / 10):
                return await output.readline()
    return b""


def _is_quick(expression: re.Pattern[str]) -> bool:
    """Return whether matching is known to take at most quadratic time."""
    text = expression.pattern
    repeats, choices = sum(map(text.count, "*+{")), sum(map(text.count, "?|"))
    has_repeated_group = bool(re.search(r"\)[*+{]", text)) or bool(expression.flags & re.VERBOSE)
    return repeats <= 2 and choices <= 4 and not has_repeated_group
