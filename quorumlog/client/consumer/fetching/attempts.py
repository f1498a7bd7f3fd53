"""What a consumer's fetch stream and its single readers share: the choice of a node, and the retries."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any, Final

from quorumlog.client.base import errors
from quorumlog.client.base.errors import Attempt, QuorumlogError
from quorumlog.client.base.retries import ATTEMPT_S_MIN, Retry
from quorumlog.client.connection.connection import Connection
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.connection.link import ResponseStream, lost
from quorumlog.client.consumer.buffer import AnyCursor
from quorumlog.client.consumer.core import ConsumerCore
from quorumlog.client.consumer.fetching.admission import Admission
from quorumlog.client.consumer.fetching.locator import Locator
from quorumlog.client.consumer.fetching.outage import Outage
from quorumlog.client.consumer.fetching.replica_choice import ReplicaChoice
from quorumlog.client.consumer.options import ConsumerOptions
from quorumlog.proto import service_pb2
from quorumlog.proto.deadline import Deadline

# A stream that stayed open this long counts as healthy, even without records, so its loss is a new failure.
_WORKED_S: Final = 1.0


class Fetching:
    """The connection, replica selection and buffer that all of a consumer's reads share."""

    def __init__(
        self,
        connection: Connection,
        options: ConsumerOptions,
        core: ConsumerCore[Any, Any],
        changed: Callable[[], None],
    ) -> None:
        """`changed` wakes the application's read."""
        self.connection = connection
        self.core = core
        self.changed = changed
        self.replicas = ReplicaChoice(connection, options.from_node)
        self.locator = Locator(connection, options, self.replicas)
        self.max_bytes = options.max_fetch_bytes
        self.admission = Admission(core, options.max_buffered_bytes)
        self.outage = Outage()
        # Returns whether to hide a topic's error from the user. If so, the reader retries until it is
        # stopped.
        self.tolerates: Callable[[str, Exception], bool] = lambda topic, error: False

    def arrived(self, cursor: AnyCursor, response: service_pb2.FetchResponse) -> None:
        """Buffer a fetch response, update the metrics, and wake any waiting read."""
        self.connection.meter.throttled(response.throttled_ms)
        self.connection.meter.fetched(cursor.topic, response)
        self.core.arrived(cursor, response)
        self.changed()

    async def accepted(self, stream: ResponseStream, target: Target) -> None:
        """Wait until a node accepts a stream. Raises why it was refused."""
        if not await stream.accepted():
            await stream.read()
            raise lost(target.address, "the node closed the stream")

    def noting_failures(self, target: Target) -> AbstractContextManager[None]:
        return noting_failures(self.connection, target)


@contextmanager
def noting_failures(connection: Connection, target: Target) -> Iterator[None]:
    """Record errors in the `with` block as failures of this node, so that retries prefer another."""
    try:
        yield
    except TimeoutError:
        cause = "request timed out"
        error = errors.Timeout(cause, attempts=[Attempt(target.address, cause)])
        connection.record_failure(target, error)
        raise error from None
    except QuorumlogError as error:
        connection.record_failure(target, error)
        raise


class Attempts:
    """The retries of one read. They end once it has failed for the whole request timeout."""

    def __init__(self, fetching: Fetching) -> None:
        self._fetching = fetching
        self._retry = self._new_retry()
        self._opened_s = math.inf  # when its stream was accepted

    @property
    def deadline(self) -> Deadline:
        return Deadline(self._retry.deadline_s)

    def postpone(self, waited_s: float) -> None:
        """Extend the deadline by a wait that was not the node's fault."""
        self._retry.deadline_s += waited_s

    def renew(self) -> None:
        """Note that the read has worked, so that the next failure is a new one."""
        self._retry = self._new_retry()

    def opened(self) -> None:
        """Note that a node has accepted the read's stream."""
        self._opened_s = time.monotonic()
        self._fetching.outage.end()

    async def pause_after(self, error: QuorumlogError, *, has_progressed: bool) -> None:
        """Back off before the next attempt, or raise the error if it cannot be retried in time."""
        opened_s, self._opened_s = self._opened_s, math.inf
        if has_progressed or opened_s + _WORKED_S <= time.monotonic():
            self.renew()
        connection = self._fetching.connection
        self._fetching.replicas.failed()
        pause_s = self._retry.after(error, time.monotonic())
        if pause_s is None:
            raise self._retry.verdict(error, write=False) from error.cause
        connection.meter.retried(error)
        connection.discover_after(error)
        # Each read gets a last attempt, so none gives up on the strength of an old error.
        await self._fetching.outage.pause(pause_s, Deadline(self._retry.deadline_s - ATTEMPT_S_MIN))

    def _new_retry(self) -> Retry:
        connection = self._fetching.connection
        return Retry(time.monotonic() + connection.options.request_timeout_ms / 1000, connection.random)
