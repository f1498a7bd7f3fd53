"""Keeps a consumer or queue worker in its group, over a stream to the leader.

The leader assigns and revokes partitions or jobs on that stream. If it breaks, the member reconnects, and
keeps reading until `session_timeout_ms` has passed since its last acknowledged heartbeat.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import socket
import time
from collections.abc import Callable, Coroutine, Iterator, Sequence
from typing import Any, Final, Generic, Protocol, TypeVar

from quorumlog.client.base import errors
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.base.retries import Backoff
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.group.options import GroupOptions
from quorumlog.client.consumer.group.stream import LATE_S, MemberStream
from quorumlog.client.consumer.group.subscription import Subscription, TopicChoice
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.tasks import ClientDuty, Supervised, supervise

log = logging.getLogger("quorumlog.client")

pb = service_pb2

# The members of a failed leader rejoin spread over this time, not all at once.
_RETURN: Final = Backoff(first_s=0.1, most_s=2.0)
_JOIN_AGAIN: Final = errors.NotLeader, errors.NoLeader, errors.UnknownGroup  # that one expired just now
_DEFAULT_CLIENT_IDS: Final = "quorumlog", "embedded"
_LEAVE_S: Final = 5.0
_LOOK_S: Final = 0.02  # poll interval while waiting for a stream to leave through
_LOOK_FOR_TOPICS_S: Final = 10.0  # that match a regular expression
_TURN_S: Final = 0.05  # an application that never awaits yields to the event loop this often
# While a heartbeat is overdue, a yield waits for it: this share of the time since the last yield, with a
# limit.
_TURN_SHARE: Final = 0.1
_TURN_S_MAX: Final = 0.5
_READ_S: Final = 0.002  # for the event loop to read what has arrived while it was blocked
_TICKS: Final = 10  # within a lease, to notice a blocked event loop


class MemberAssignment(Protocol):
    """What the leader has assigned to a member: partitions, or the jobs of a queue."""

    def __bool__(self) -> bool:
        """Return whether anything is assigned."""

    def fill_join(self, join: service_pb2.MemberJoin) -> None:
        """Add the current assignment to a join request."""

    async def on_message(
        self, message: service_pb2.GroupMessage, begin: Callable[[Coroutine[Any, Any, None]], object]
    ) -> None:
        """Handle a message from the leader. `begin` starts a task for work that may take long."""

    async def heartbeat(self) -> None:
        """Do periodic work, such as committing offsets. Raises QuorumlogError."""

    def disconnected(self) -> None:
        """Handle the loss of the stream to the leader, before the member reconnects."""

    async def prepare_leave(self, leave: service_pb2.MemberLeave) -> None:
        """Report final offsets or job results before the member leaves the group. Raises QuorumlogError."""

    def stop(self) -> Any:
        """Stop delivering the records or jobs that are assigned to this group member."""

    async def lose(self) -> None:
        """Drop the whole assignment, because other members may own it by now."""

    def end(self) -> None:
        """Handle the end of the membership. No further stream will be opened."""


H = TypeVar("H", bound=MemberAssignment)


class Membership(Generic[H]):
    """Keeps a consumer in its group. Runs on the client's event loop; unusable after a failed start."""

    def __init__(
        self,
        connection: Connection,
        options: GroupOptions,
        join: service_pb2.MemberJoin,
        holdings: Callable[[MemberStream], H],
        wake: Callable[[], None],
    ) -> None:
        """Set up a group member without joining yet. `wake` unblocks waiting reads after a fatal error."""
        self._connection = connection
        self._options = options
        self._join_as = join
        self._wake = wake
        self._uuid = _drawn(connection)
        self._tag = self._uuid[:3].hex()  # tells the workers of one host apart
        self._lease_s = options.session_timeout_ms / 1000
        self._news: asyncio.Queue[service_pb2.GroupMessage] = asyncio.Queue()  # that callbacks may delay
        self._stream = MemberStream(connection, options.group, self._lease_s, self._news.put_nowait)
        self.holdings = holdings(self._stream)
        self._subscription = Subscription(connection, options.topics)
        self._failure: QuorumlogError | None = None  # set after a permanent failure
        self._tasks: dict[asyncio.Task[None], Supervised] = {}  # in the order in which they began
        self._staying: asyncio.Task[None] | None = None
        self._is_closed = False
        self._has_left = False
        self._has_last_commit = False  # it was sent with a leave
        self._asked_s = 0.0  # when the application last polled
        self._is_waiting = False  # for records
        self._turned_s = 0.0
        # Returns a new value whenever the application has finished a record without calling the event loop.
        self.progress: Callable[[], object] = lambda: None
        self._ticked_s = time.monotonic()
        self._last_block = 0.0, 0.0  # of the event loop: when it ended, and its seconds
        self._closing = asyncio.Lock()

    async def start(self) -> None:
        """Join the group. Raises UnknownTopic, PermissionDenied, Timeout, ..."""
        try:
            await self._subscription.check()
            self._staying = self._begin(self._stay(), ClientDuty.GROUP_STREAM).task
            self._staying.add_done_callback(lambda _: self.holdings.end())
            self._begin(self._tick(), ClientDuty.STALL_DETECTOR)
            self._begin(self._heartbeat(), ClientDuty.GROUP_HEARTBEAT)
            self._begin(self._follow_news(), ClientDuty.GROUP_MESSAGES)
            self._begin(self._look_for_topics(), ClientDuty.TOPIC_DISCOVERY)
            async with asyncio.timeout(self._connection.options.request_timeout_ms / 1000):
                await self._stream.welcome.wait()
            self.check()
            self.polled()
        except TimeoutError:
            self._give_up()
            raise errors.Timeout(f"group {self._options.group}: timed out joining the group") from None
        except BaseException:
            self._give_up()
            raise

    async def subscribe(self, topics: Sequence[TopicChoice]) -> None:
        """Change the subscription. Raises UnknownTopic with nothing changed."""
        subscription = Subscription(self._connection, topics)
        await subscription.check()
        self._subscription = subscription
        with contextlib.suppress(errors.Unavailable):  # the next stream begins with them
            await self._stream.subscribe(self._join())

    def tolerates(self, topic: str, error: Exception) -> bool:
        """Return whether to ignore a topic's fetch error and wait for the leader to revoke its partitions."""
        return self._subscription.tolerates(topic, error)

    @property
    def is_valid(self) -> bool:
        """Whether the membership has not failed and its session has not timed out. Thread-safe."""
        return self._failure is None and time.monotonic() <= self._stream.alive_s + self._lease_s

    def check(self) -> None:
        """Raise the error that ended the membership, if any. Drop the assignment on session timeout."""
        if self._failure is not None:
            raise self._failure
        if self.holdings and time.monotonic() > self._stream.alive_s + self._lease_s:
            self._warn_of_lost_lease(self._own_fault(self._stream.alive_s) or "the leader is not responding")
            self._stream.abort()  # the next stream reports an empty assignment
            self.holdings.stop()
            self._begin(self.holdings.lose())

    def needs_turn(self) -> bool:
        """Record a poll, and return whether turn() would yield. Per record, this is cheaper than an await."""
        self._asked_s = now_s = time.monotonic()
        return now_s > self._turned_s + _TURN_S

    async def turn(self) -> None:
        """Yield to the event loop, so that heartbeats are sent even if the application never awaits."""
        if self.needs_turn():
            now_s = self._asked_s
            until_s = now_s + min((now_s - self._turned_s) * _TURN_SHARE, _TURN_S_MAX)
            await asyncio.sleep(0)
            while self._stream.alive_s + self._stream.heartbeat_s < time.monotonic() < until_s:  # noqa: ASYNC110
                await asyncio.sleep(2 * _READ_S)
            self._turned_s = time.monotonic()

    def polled(self) -> None:
        """Record that the application has polled for records."""
        self._asked_s = time.monotonic()

    @contextlib.contextmanager
    def waiting(self) -> Iterator[None]:
        """Record that the application is waiting for records."""
        self._is_waiting = True
        try:
            yield
        finally:
            self._is_waiting = False
            self.polled()

    async def close(self) -> None:
        """Commit the processed records and leave the group. Concurrent calls wait for the first."""
        async with self._closing:
            if self._is_closed:
                return
            self._is_closed = True
            try:
                async with asyncio.timeout(_LEAVE_S):
                    await self._leave()
            except (QuorumlogError, TimeoutError) as error:
                log.debug("group %s: failed to leave the group: %s", self._options.group, error)
            finally:
                self._end()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _leave(self) -> None:
        # Without an explicit leave, the other members would have to wait for the lease to expire.
        while not self._has_left:
            while self.holdings and self._is_coming_back:  # noqa: ASYNC110 - seldom, and not for long
                await asyncio.sleep(_LOOK_S)
            self._has_left = True
            if self._stream.is_open:
                await self._send_leave()

    async def _send_leave(self) -> None:
        """Leave through the open stream. If that breaks before the last commit is confirmed, stay for now."""
        assert self._staying is not None, "start() must be called before the member leaves its group"
        leave = pb.MemberLeave(keep=bool(self._options.instance_id))
        await self.holdings.prepare_leave(leave)
        self._has_last_commit = bool(leave.offsets)
        with contextlib.suppress(errors.Unavailable):  # the stream's reader gets the cause
            await self._stream.send(pb.MemberMessage(leave=leave))
        while self._has_left and not self._staying.done():  # the leader ends the stream
            await asyncio.wait([self._staying], timeout=_LOOK_S)

    # The stream.

    @property
    def _is_coming_back(self) -> bool:
        """Whether the member's stream to the leader has broken and is about to be reopened."""
        return not self._stream.is_open and self._staying is not None and not self._staying.done()

    async def _stay(self) -> None:
        """Keep a stream to the leader open until the member leaves, reopening it when it breaks."""
        failures = 0
        while not self._has_left and self._failure is None:
            began_s = time.monotonic()
            try:
                await self._run_stream()
            except QuorumlogError as error:
                log.debug("group %s: %s", self._options.group, error)
                if self._has_last_commit and isinstance(error, errors.UnknownMember):
                    return  # the leave has taken effect after all
                if not await self._survives(error):
                    return
                if self._has_last_commit:  # without it, processed records would be redelivered
                    self._has_left = False
            self.holdings.disconnected()
            while not self._news.empty():
                self._news.get_nowait()  # the next stream resends it, with any changes
            if not self._has_left:
                failures = 1 if time.monotonic() - began_s > _RETURN.most_s else failures + 1
                await asyncio.sleep(self._stream.pause_s(_RETURN.pause_s(failures, self._connection.random)))

    async def _run_stream(self) -> None:
        """Join the group and handle the leader's messages. On PermissionDenied, drop unreadable topics."""
        join, joins = self._join(), self._stream.joins
        try:
            await self._stream.run(join)
        except errors.PermissionDenied:
            # Only the leader keeps the pattern of a queue from matching the queue's own dead letters.
            with_patterns = join.kind != entry_pb2.GROUP_QUEUE
            with contextlib.suppress(errors.PermissionDenied):  # it may not even list topics
                await self._subscription.narrow(with_patterns=with_patterns, is_new=not self._stream.joins)
            following = self._join()
            is_same = (following.topics, following.globs) == (join.topics, join.globs)
            if is_same and self._stream.joins == joins:
                raise

    async def _survives(self, error: QuorumlogError) -> bool:
        """Return whether the membership can continue after a stream has ended with this error."""
        if isinstance(error, errors.UnknownMember):
            if self.holdings and (fault := self._own_fault(time.monotonic() - self._lease_s)):
                self._warn_of_lost_lease(fault)
            await self.holdings.lose()
            self._uuid = _drawn(self._connection)  # rejoin as a new member
            if error.metadata.get("event") != "replaced":
                return True
            error = errors.GroupFenced(
                f"another process joined the group with the same instance id {self._options.instance_id!r}"
            )
        elif error.retriable or isinstance(error, _JOIN_AGAIN):
            return True
        await self.holdings.lose()
        self._fail(error)
        return False

    def _join(self) -> service_pb2.MemberJoin:
        options = self._options
        join = pb.MemberJoin(
            group=options.group,
            uuid=self._uuid,
            instance_id=options.instance_id,
            client_id=self._connection.options.client_id,
            host=socket.gethostname(),
            topics=self._subscription.names,
            globs=self._subscription.patterns,
            lease_ms=options.session_timeout_ms,
        )
        join.MergeFrom(self._join_as)
        if join.kind == entry_pb2.GROUP_QUEUE and join.client_id in _DEFAULT_CLIENT_IDS:
            join.client_id += "-" + self._tag
        self.holdings.fill_join(join)
        return join

    async def _heartbeat(self) -> None:
        """Send heartbeats, commit the processed records, and detect a leader that stops responding."""
        beat_s = committed_s = time.monotonic()
        interval_s = self._options.commit_interval_ms / 1000
        progress = self.progress()
        while self._failure is None:
            next_s = min(beat_s + self._stream.heartbeat_s, committed_s + interval_s)
            await asyncio.sleep(max(next_s - time.monotonic(), 0.0))
            now_s = time.monotonic()
            try:
                if now_s >= beat_s + self._stream.heartbeat_s:
                    beat_s, before, progress = now_s, progress, self.progress()
                    if progress != before:
                        self._asked_s = now_s
                    await self._stream.heartbeat(0.0 if self._is_waiting else now_s - self._asked_s)
                if now_s > next_s + LATE_S:  # the response that renews the lease may be unread
                    await asyncio.sleep(_READ_S)
                self.check()
                if now_s >= committed_s + interval_s:
                    committed_s = now_s
                    await self.holdings.heartbeat()
            except QuorumlogError as error:  # the next round tries again
                log.debug("group %s: %s", self._options.group, error)

    async def _look_for_topics(self) -> None:
        """Periodically match topics against the subscribed regular expressions, and report any change."""
        while True:
            await asyncio.sleep(_LOOK_FOR_TOPICS_S)
            try:
                if await self._subscription.refresh():
                    await self._stream.subscribe(self._join())
            except QuorumlogError as error:  # the next round tries again
                log.debug("group %s: failed to refresh the subscribed topics: %s", self._options.group, error)

    async def _follow_news(self) -> None:
        while True:
            message = await self._news.get()
            if not self._has_last_commit:  # it has rejoined only to leave, perhaps as a new member
                await self.holdings.on_message(message, self._begin)

    # A blocked event loop.

    async def _tick(self) -> None:
        while True:
            self._ticked_s = time.monotonic()
            await asyncio.sleep(self._lease_s / _TICKS)
            self._note_block()

    def _note_block(self) -> None:
        now_s = time.monotonic()
        if now_s - self._ticked_s > self._stream.heartbeat_s:
            self._last_block = now_s, now_s - self._ticked_s

    def _own_fault(self, since_s: float) -> str:
        """Describe any event loop stall that has delayed heartbeats since `since_s`, or return ""."""
        self._note_block()
        ended_s, seconds = self._last_block
        if not seconds or ended_s < since_s:
            return ""
        return (
            f"the event loop was blocked, or the process paused, for about {seconds:.1f} s (move blocking "
            "calls to a thread, fetch fewer records at a time, or raise session_timeout_ms)"
        )

    def _warn_of_lost_lease(self, why: str) -> None:
        log.warning("group %s: session expired and the assignment was lost: %s", self._options.group, why)

    # Tasks.

    def _begin(
        self, work: Coroutine[Any, Any, None], duty: ClientDuty = ClientDuty.GROUP_REBALANCE
    ) -> Supervised:
        supervised = supervise(duty, work, self._task_failed)
        self._tasks[supervised.task] = supervised
        supervised.task.add_done_callback(self._tasks.pop)
        return supervised

    def _task_failed(self, error: BaseException) -> None:
        self._fail(errors.background_failure(f"group {self._options.group}", error))
        self.holdings.end()  # a call that waits for the leader's response may have needed that task

    def _fail(self, error: QuorumlogError) -> None:
        self._failure = self._failure or error
        self._stream.welcome.set()
        self._wake()

    def _give_up(self) -> None:
        self._end()
        self.holdings.stop()

    def _end(self) -> None:
        self._stream.is_closed = True
        for task in self._tasks.values():
            task.cancel()


def _drawn(connection: Connection) -> bytes:
    return b"".join(int(connection.random() * 2**32).to_bytes(4, "little") for _ in range(4))
