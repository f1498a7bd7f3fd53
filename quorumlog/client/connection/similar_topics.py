"""Which topic a caller may have meant, among those that the cluster shows to this caller."""

from __future__ import annotations

import asyncio
import difflib
from collections.abc import Awaitable, Callable, Iterable

from quorumlog.client.base.errors import QuorumlogError, UnknownTopic
from quorumlog.proto.deadline import Deadline

# A suggestion is worth no more waiting than this.
WAIT_S = 0.5
# Comparing a name in full costs the event loop some 0.1 ms: only those with the most letters in common are.
COMPARED = 50
LENGTHS_APART = 4


async def suggest(
    error: UnknownTopic, list_names: Callable[[], Awaitable[Iterable[str]]], deadline: Deadline
) -> None:
    """Add the most similar name to an error's message, if there is one and it is found in time."""
    name = error.metadata.get("topic")
    if name is None:
        return  # it was deleted while it was used
    try:
        async with asyncio.timeout(deadline.within(WAIT_S)):
            names = await list_names()
    except (QuorumlogError, TimeoutError):
        return  # the error says enough
    if (similar := most_similar(name, names)) is not None:
        error.message += f"; did you mean {similar}?"


def most_similar(name: str, names: Iterable[str]) -> str | None:
    """Return the name that looks most like this one; None: none does."""
    wanted = name.casefold()
    folded = {each.casefold(): each for each in names if abs(len(each) - len(name)) <= LENGTHS_APART}
    letters = set(wanted)
    nearest = sorted(folded, key=lambda each: len(letters.symmetric_difference(each)))[:COMPARED]
    found = difflib.get_close_matches(wanted, nearest, n=1)
    return folded[found[0]] if found else None
