"""The stream between a group member and the leader."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

from quorumlog.client.base import errors
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.connection.connection import Connection
from quorumlog.client.connection.link import ProduceStream, lost, refusal
from quorumlog.proto import service_pb2

pb = service_pb2

LATE_S: Final = 0.05  # a timer that fires this late shows that the event loop was blocked


class MemberStream:
    """Carries a group member's joins, heartbeats and commits to the leader. Reused across reconnects."""

    def __init__(
        self,
        connection: Connection,
        group: str,
        lease_s: float,
        take: Callable[[service_pb2.GroupMessage], None],
    ) -> None:
        """Create an unconnected stream with session timeout `lease_s`. `take` will receive assignments."""
        self.welcome = asyncio.Event()  # set when the leader first accepts the member
        self.group_id = self.member_id = 0
        self.heartbeat_s = lease_s / 3
        self.alive_s = time.monotonic()  # the send time of the last acknowledged heartbeat
        self.joins = 0  # streams that the leader has accepted
        self.joined_s = 0.0  # when it accepted the last one, by the event loop's clock
        self._connection = connection
        self.group = group
        self.is_closed = False  # the member will open no further stream
        self._lease_s = lease_s
        self._take = take
        self._open: ProduceStream | None = None
        self._silence: asyncio.Timeout | None = None  # the timeout that ends an idle stream
        self._timer: asyncio.TimerHandle | None = None  # makes it expire
        self._is_broken_off = self._was_silent = self._was_direct = False
        self._heartbeats: deque[float] = deque()  # send times of the unacknowledged heartbeats
        self._sending = asyncio.Lock()
        self._commits: dict[int, asyncio.Future[service_pb2.MemberCommitted]] = {}
        self._next_number = 1

    @property
    def is_open(self) -> bool:
        """Whether the member is connected to the leader."""
        return self._open is not None

    async def run(self, join: service_pb2.MemberJoin) -> None:
        """Join, and handle messages until the leader ends the stream. Raises QuorumlogError."""
        target = self._connection.book.for_write(time.monotonic(), self._connection.options.route)
        self._was_direct, self._was_silent = target.no_forward, False
        stream = self._connection.open_join(target)
        try:
            async with asyncio.timeout(None) as silence:
                self._silence, self._is_broken_off = silence, False
                self._wait_for(self._timeout_s)
                joined_s = time.monotonic()
                await stream.write(pb.MemberMessage(join=join).SerializeToString())
                while (message := await stream.read()) is not None:
                    self._wait_for(self._timeout_s)
                    if message.HasField("welcome"):
                        self._connection.record_success(target)
                        self.group_id, self.member_id = message.welcome.group_id, message.welcome.member_id
                        self.heartbeat_s = message.welcome.heartbeat_ms / 1000
                        self.alive_s, self.joined_s = joined_s, asyncio.get_running_loop().time()
                        self.joins += 1
                        self._open = stream
                        self.welcome.set()
                    else:
                        self._sort(message)
        except TimeoutError:
            error = lost(target.address, "heartbeat timed out")
            error.silent = self._was_silent
            self._connection.record_failure(target, error)
            raise error from None
        except QuorumlogError as error:
            self._connection.record_failure(target, error)
            raise
        finally:
            self._end(stream)

    def pause_s(self, backoff_s: float) -> float:
        """Return the time until the next stream. No backoff delays the first try through a follower."""
        book, now_s = self._connection.book, time.monotonic()
        if self._was_direct and not book.for_write(now_s, self._connection.options.route).no_forward:
            return 0.0
        return min(backoff_s, book.until_detour_s(now_s))

    def abort(self) -> None:
        """End the stream as if the connection had broken."""
        if self._silence is not None and not self._is_broken_off:
            self._silence.reschedule(asyncio.get_running_loop().time())
        self._is_broken_off = True

    async def subscribe(self, join: service_pb2.MemberJoin) -> None:
        """Send the leader this member's new subscription. Raises Unavailable if disconnected."""
        await self.send(pb.MemberMessage(join=join))

    async def heartbeat(self, busy_s: float) -> None:
        """Send a heartbeat if the stream is open. Raises Unavailable.

        `busy_s` is the time since the application last polled.
        """
        if self._open is not None:
            self._heartbeats.append(time.monotonic())
            await self.send(pb.MemberMessage(alive=pb.MemberAlive(busy_ms=int(busy_s * 1000))))

    async def commit(
        self, offsets: Iterable[service_pb2.GroupOffset], *, release: bool = False, keep: bool = False
    ) -> None:
        """Commit offsets. Raises GroupFenced, Unavailable, OutcomeUnknown, ClientClosed.

        `release` also gives up the partitions, so that the group can reassign them. With both `release` and
        `keep`, the partitions are given up but their committed offsets stay unchanged.
        """
        if self.is_closed:
            error = errors.ClientClosed("the consumer was closed")
            error.unsent = True
            raise error
        number, self._next_number = self._next_number, self._next_number + 1
        commit = pb.MemberCommit(number=number, release=release, keep=keep, offsets=offsets)
        answered = self._commits[number] = asyncio.get_running_loop().create_future()
        try:
            await self.send(pb.MemberMessage(commit=commit))
            committed = await answered
        finally:
            self._commits.pop(number, None)
        if committed.HasField("failure"):
            failure = committed.failure
            raise refusal(failure.reason, failure.message, failure.metadata)

    async def send(self, message: service_pb2.MemberMessage) -> None:
        """Send a group member's message to the leader. Raises Unavailable."""
        async with self._sending:  # gRPC ends a stream with two writes at the same time
            stream = self._open
            if stream is None or not await stream.write(message.SerializeToString()):
                error = errors.Unavailable(f"group {self.group}: not connected to the leader")
                error.unsent = stream is None
                raise error

    @property
    def _timeout_s(self) -> float:
        """The stream's idle timeout: half the session timeout, leaving the other half to reconnect."""
        return self._lease_s / 2

    def _wait_for(self, seconds: float, *, may_extend: bool = True) -> None:
        """End the stream if no message arrives within `seconds`."""
        loop = asyncio.get_running_loop()
        due_s = loop.time() + seconds

        def expire() -> None:
            # A blocked event loop may have caused the silence.
            if may_extend and loop.time() > due_s + LATE_S:
                self._wait_for(self._timeout_s / 3, may_extend=False)
            else:
                self._was_silent = True
                self.abort()

        if self._timer is not None:
            self._timer.cancel()
        self._timer = loop.call_at(due_s, expire)

    def _sort(self, message: service_pb2.GroupMessage) -> None:
        if message.HasField("alive"):
            self.alive_s = self._heartbeats.popleft()
        elif message.HasField("committed"):
            if message.committed.token:
                self._connection.observe_token(message.committed.token)
            self._connection.observe_refusal(message.committed.failure.metadata)
            waiting = self._commits.get(message.committed.number)
            if waiting is not None and not waiting.done():
                waiting.set_result(message.committed)
        else:
            self._take(message)

    def _end(self, stream: ProduceStream) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._open = self._silence = self._timer = None
        self._heartbeats.clear()
        for waiting in self._commits.values():
            if not waiting.done():
                waiting.set_exception(errors.OutcomeUnknown("the connection to the leader was lost"))
                waiting.exception()  # mark it retrieved: its caller may be gone
        stream.cancel()
