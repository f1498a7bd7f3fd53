"""Topics: the client's cache of topic metadata, and suggestions for misspelled topic names."""

from __future__ import annotations

import asyncio
import difflib
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from typing import TypeAlias

from quorumlog.client.base import errors
from quorumlog.proto import service_pb2
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.token import NO_TOKEN, Token

# Describes a topic as of a token or later.
Describe: TypeAlias = Callable[[str, Token, Deadline], Awaitable[service_pb2.TopicResponse]]

# A suggestion is worth no more waiting than this.
WAIT_S = 0.5
# Comparing a name in full costs the event loop some 0.1 ms: only those with the most letters in common are.
COMPARED = 50
LENGTHS_APART = 4


class Topics:
    """Describes each topic once, and again after forget()."""

    def __init__(self, describe: Describe, default_deadline: Callable[[], Deadline]) -> None:
        self._request_description = describe
        self._default_deadline = default_deadline
        self._partitions: dict[str, int] = {}
        self._described_at: dict[str, Token] = {}  # topic -> token of the newest description
        self._ids: dict[str, int] = {}  # as of the same
        self.record_limits: dict[str, int] = {}  # topic -> bytes, of those that have such a limit
        self._describing = asyncio.Lock()
        self._asking: Counter[str] = Counter()  # callers of partitions(), by topic

    async def partitions(self, topic: str, *, fresh: bool = False, deadline: Deadline | None = None) -> int:
        """Return how many partitions a topic has. Raises UnknownTopic, Timeout."""
        deadline = deadline or self._default_deadline()
        self._asking[topic] += 1
        try:
            await self._turn_to_describe(topic, deadline)  # first come, first served: senders stay in order
            try:
                if fresh or topic not in self._partitions:
                    self._partitions[topic] = await self._describe(topic, deadline)
                return self._partitions[topic]
            finally:
                self._describing.release()
        finally:
            self._asking[topic] -= 1

    async def _turn_to_describe(self, topic: str, deadline: Deadline) -> None:
        try:
            async with asyncio.timeout(deadline.left_s):
                await self._describing.acquire()
        except TimeoutError:
            raise errors.Timeout(f"{topic}: no node has described it in time") from None

    async def _describe(self, topic: str, deadline: Deadline) -> int:
        answer = await self._request_description(topic, self.described_at(topic), deadline)
        self._described_at[topic] = Token(answer.token)
        self._ids[topic] = answer.topic.topic_id
        self.record_limits.pop(topic, None)
        if limit := answer.topic.settings.max_record_bytes:
            self.record_limits[topic] = limit
        return len(answer.topic.partitions)

    def known_partitions(self, topic: str) -> int | None:
        """Return how many partitions a topic has if that is known already: the fast path of every send.

        While earlier callers of partitions() still wait, the answer is None: later ones stay behind them.
        """
        return None if self._asking[topic] else self._partitions.get(topic)

    def check_record(self, topic: str, size: int) -> None:
        """Raise RecordTooLarge if a record of so many bytes is beyond its topic's limit."""
        limit = self.record_limits.get(topic, size)
        if size > limit:
            self.forget(topic)  # the limit may have been raised since
            raise errors.RecordTooLarge(
                f"record: at most {limit} bytes of key, value and headers in {topic}, got {size}"
            )

    def described_at(self, topic: str) -> Token:
        """Return the token of a state that has the topic; empty: none is known."""
        return self._described_at.get(topic, NO_TOKEN)

    def topic_id(self, topic: str) -> int:
        """Return which topic had this name when it was last described; 0: unknown."""
        return self._ids.get(topic, 0)

    def counted(self, topic: str, count: int, token: Token) -> None:
        """Take note of how many partitions a response names: if there are new ones, describe it again."""
        if count > self._partitions.get(topic, count):
            del self._partitions[topic]
            self._described_at[topic] = self.described_at(topic).merged(token)

    def replaced(self, topic: str, created_at: Token) -> None:
        """Take note that another topic has this name since `created_at`."""
        self._described_at[topic] = self.described_at(topic).merged(created_at)

    def forget(self, topic: str) -> None:
        """Describe the topic again when it is needed next."""
        self._partitions.pop(topic, None)
        self._described_at.pop(topic, None)
        self._ids.pop(topic, None)


async def suggest(
    error: errors.UnknownTopic, list_names: Callable[[], Awaitable[Iterable[str]]], deadline: Deadline
) -> None:
    """Add the most similar name to an error's message, if there is one and it is found in time."""
    name = error.metadata.get("topic")
    if name is None:
        return  # it was deleted while it was used
    try:
        async with asyncio.timeout(deadline.within(WAIT_S)):
            names = await list_names()
    except (errors.QuorumlogError, TimeoutError):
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
