"""Topics: the client's cache of topic metadata, and suggestions for misspelled topic names."""

from __future__ import annotations

import asyncio
import difflib
import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from contextvars import Context
from typing import TypeAlias

from quorumlog.client.base import errors
from quorumlog.client.connection.layout import Layout, PartitionCount
from quorumlog.proto import service_pb2
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.tasks import spawn
from quorumlog.proto.token import NO_TOKEN, Token

# Describes a topic as of a token or later.
Describe: TypeAlias = Callable[[str, Token, Deadline], Awaitable[service_pb2.TopicResponse]]

# The longest wait for a suggestion.
WAIT_S = 0.5
# A full comparison costs the event loop about 0.1 ms per name, so only the names with the most letters in
# common get one.
COMPARED = 50
LENGTHS_APART = 4

# Using a description of this age refreshes it in the background.
REFRESH_S = 2.0
# An older one is used only after its refresh has had WAIT_S to finish. Only a sender that was idle waits.
EXPIRY_S = 4.0
TOPICS_MAX = 20_000  # a cluster has no more; the oldest entries are evicted
_REQUESTS_MAX = 8  # concurrent lookups, and as many refreshes: far below a node's limit of calls
_CLOSE_WAIT_S = 0.1  # a cancelled gRPC call may report to a closed loop, so let refreshes finish


class Topics:
    """Caches topic descriptions, and refreshes those that are in use. A failed refresh keeps the old one."""

    def __init__(self, describe: Describe, default_deadline: Callable[[], Deadline]) -> None:
        self._request_description = describe
        self._default_deadline = default_deadline
        self._partitions: dict[str, PartitionCount] = {}
        self._described_at: dict[str, Token] = {}  # topic -> token of the state that described it
        self._ids: dict[str, int] = {}  # topic -> id, as of that token
        self.record_limits: dict[str, int] = {}  # topic -> bytes, of those that have such a limit
        self._checked_s: dict[str, float] = {}  # when the last lookup or refresh ended
        self._refreshes: dict[str, tuple[asyncio.Task[None], Deadline]] = {}  # with the end of senders' wait
        self._used: set[str] = set()  # since their last refresh began
        self._lookup_slots = asyncio.Semaphore(_REQUESTS_MAX)
        self._refresh_slots = asyncio.Semaphore(_REQUESTS_MAX)
        self._asking: Counter[str] = Counter()  # callers of partitions(), by topic
        self._turns: dict[str, asyncio.Lock] = {}  # first come, first served: senders stay in order

    async def partitions(
        self, topic: str, *, fresh: bool = False, deadline: Deadline | None = None
    ) -> PartitionCount:
        """Return how many partitions a topic has. Raises UnknownTopic, Timeout."""
        deadline = deadline or self._default_deadline()
        if fresh:  # without a turn, so that a consumer's lookup does not delay senders
            return await self._look_up(topic, deadline)
        if (count := self.known_partitions(topic)) is not None:
            return count
        turn = self._turns.setdefault(topic, asyncio.Lock())
        self._asking[topic] += 1
        try:
            await _acquire(turn, topic, deadline)
            try:
                if topic in self._partitions:
                    await self._revalidate(topic, deadline)
                return self._partitions.get(topic) or await self._look_up(topic, deadline)
            finally:
                turn.release()
        finally:
            self._asking[topic] -= 1
            if not self._asking[topic]:
                del self._asking[topic], self._turns[topic]

    def known_partitions(self, topic: str) -> PartitionCount | None:
        """Return a topic's cached partition count, or None if partitions() must be awaited. Thread-safe."""
        if topic in self._turns:
            return None
        if (age_s := time.monotonic() - self._checked_s.get(topic, 0.0)) >= REFRESH_S:
            refresh = self._refreshes.get(topic)
            if refresh is None or (age_s >= EXPIRY_S and not refresh[1].is_over):
                return None
        if (count := self._partitions.get(topic)) is not None:
            self._used.add(topic)
        return count

    def unverified_partitions(self, topic: str) -> PartitionCount | None:
        """Return the cached partition count at any age, unless the client enforces a limit. Thread-safe."""
        if topic in self._turns or topic in self.record_limits:
            return None
        return self._partitions.get(topic)

    async def close(self) -> None:
        """Wait briefly for background metadata refreshes, then cancel them."""
        if tasks := [task for task, _ in self._refreshes.values()]:
            await asyncio.wait(tasks, timeout=_CLOSE_WAIT_S)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    async def _look_up(self, topic: str, deadline: Deadline) -> PartitionCount:
        await _acquire(self._lookup_slots, topic, deadline)
        try:
            while True:
                known = self.described_at(topic)
                answer = await self._request_description(topic, known, deadline)
                newest = self.described_at(topic)
                if newest == known or Token(answer.token).covers(newest):
                    self._store(topic, answer)
                if topic in self._partitions:  # from this response, or from a newer one that overtook it
                    return self._partitions[topic]
        finally:
            self._lookup_slots.release()

    async def _revalidate(self, topic: str, deadline: Deadline) -> None:
        age_s = time.monotonic() - self._checked_s[topic]
        if age_s < REFRESH_S:
            return
        if topic not in self._refreshes:
            # Topics in use are refreshed together, so that a producer sees related changes at the same time.
            due_s = time.monotonic() - REFRESH_S / 2
            others = [each for each in self._used.copy() if self._checked_s.get(each, math.inf) <= due_s]
            for each in (topic, *sorted(others)):
                self._start_refresh(each, Deadline.after(min(WAIT_S, deadline.left_s / 2)))
        task, wait = self._refreshes[topic]
        if age_s >= EXPIRY_S and not wait.is_over:
            await asyncio.wait([task], timeout=wait.left_s)

    def _start_refresh(self, topic: str, wait: Deadline) -> None:
        self._used.discard(topic)
        if topic not in self._refreshes:
            task = spawn(self._refresh(topic), context=Context())  # outside the caller's trace
            task.add_done_callback(lambda _: self._refreshes.pop(topic))
            self._refreshes[topic] = task, wait

    async def _refresh(self, topic: str) -> None:
        async with self._refresh_slots:
            known, answer, is_deleted = self.described_at(topic), None, False
            try:
                answer = await self._request_description(topic, known, self._default_deadline())
            except errors.QuorumlogError as error:
                is_deleted = isinstance(error, errors.UnknownTopic)
        if topic not in self._partitions or self.described_at(topic) != known:
            return  # the cache has learned something newer meanwhile
        if is_deleted:
            self.forget(topic)
        elif answer is None:
            self._checked_s[topic] = time.monotonic()
        else:
            self._store(topic, answer)

    def _store(self, topic: str, answer: service_pb2.TopicResponse) -> None:
        self._described_at.pop(topic, None)  # moves it to the end of the eviction order
        self._described_at[topic] = Token(answer.token)
        self._ids[topic] = answer.topic.topic_id
        if limit := answer.topic.settings.max_record_bytes:
            self.record_limits[topic] = limit
        else:
            self.record_limits.pop(topic, None)
        layout, known = (
            Layout(answer.topic.topic_id, len(answer.topic.partitions)),
            self._partitions.get(topic),
        )
        if known is None or known.layout != layout:
            self._partitions[topic] = PartitionCount.of(layout)
        self._checked_s[topic] = time.monotonic()
        if len(self._described_at) > TOPICS_MAX:
            self.forget(next(iter(self._described_at)))

    def check_record(self, topic: str, size: int) -> None:
        """Raise RecordTooLarge if a record of `size` bytes exceeds its topic's limit."""
        limit = self.record_limits.get(topic, size)
        if size > limit:
            self.forget(topic)  # the limit may have been raised since
            raise errors.RecordTooLarge(
                f"record: expected at most {limit} bytes of key, value and headers in {topic}, got {size}"
            )

    def described_at(self, topic: str) -> Token:
        """Return a log position (token) at which the topic is known to exist, or else an empty token."""
        return self._described_at.get(topic, NO_TOKEN)

    def topic_id(self, topic: str) -> int:
        """Return the topic's id as of its last description, or 0 if it is unknown."""
        return self._ids.get(topic, 0)

    def counted(self, topic: str, count: int, token: Token) -> None:
        """Invalidate a topic's cached partition count if a response reports a higher one."""
        if count > self._partitions.get(topic, count):
            del self._partitions[topic]
            self._described_at[topic] = self.described_at(topic).merged(token)

    def found(self, topic: str, topic_id: int, count: int, token: Token) -> None:
        """Invalidate a cached partition count if a response reports a later topic, or more partitions."""
        if topic_id > self._ids.get(topic, topic_id):
            self.replaced(topic, token)
        elif topic_id == self._ids.get(topic):
            self.counted(topic, count, token)

    def replaced(self, topic: str, created_at: Token) -> None:
        """Invalidate the cached partition count of a topic that was recreated, or has gained partitions."""
        self._described_at[topic] = self.described_at(topic).merged(created_at)
        self._partitions.pop(topic, None)

    def outdated(self, error: errors.TopicReplaced) -> None:
        """Invalidate the description that a write was prepared with, after the leader has refused it."""
        topic = error.metadata["topic"]
        if topic in self._partitions and self._partitions[topic].layout < Layout.of_refusal(error):
            self.replaced(topic, Token.parse(error.metadata["token"]))

    def forget(self, topic: str) -> None:
        """Invalidate the cached description of a topic."""
        self._partitions.pop(topic, None)
        self._described_at.pop(topic, None)
        self._ids.pop(topic, None)
        self._checked_s.pop(topic, None)
        self._used.discard(topic)
        self.record_limits.pop(topic, None)


async def _acquire(lock: asyncio.Lock | asyncio.Semaphore, topic: str, deadline: Deadline) -> None:
    try:
        async with asyncio.timeout(deadline.left_s):
            await lock.acquire()
    except TimeoutError:
        raise errors.Timeout(f"{topic}: timed out fetching the topic's metadata") from None


async def suggest(
    error: errors.UnknownTopic, list_names: Callable[[], Awaitable[Iterable[str]]], deadline: Deadline
) -> None:
    """Append "did you mean ...?" to an UnknownTopic error, if a similar topic name is found in time."""
    name = error.metadata.get("topic")
    if name is None or isinstance(error, errors.TopicReplaced):
        return  # the name is right: the topic was deleted while it was used
    try:
        async with asyncio.timeout(deadline.within(WAIT_S)):
            names = await list_names()
    except (errors.QuorumlogError, TimeoutError):
        return  # the error says enough
    if (similar := most_similar(name, names)) is not None:
        error.message += f"; did you mean {similar}?"


def most_similar(name: str, names: Iterable[str]) -> str | None:
    """Return the most similar of `names`, or None if none is similar."""
    wanted = name.casefold()
    folded = {each.casefold(): each for each in names if abs(len(each) - len(name)) <= LENGTHS_APART}
    letters = set(wanted)
    nearest = sorted(folded, key=lambda each: len(letters.symmetric_difference(each)))[:COMPARED]
    found = difflib.get_close_matches(wanted, nearest, n=1)
    return folded[found[0]] if found else None
