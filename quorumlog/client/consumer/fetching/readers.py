"""Readers: the running readers of a consumer, one task per partition."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

from quorumlog.client.base import errors
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.consumer.buffer import AnyCursor
from quorumlog.client.consumer.fetching.reader import Fetching, Reader


class Readers:
    """Starts and stops them.

    `ended(cursor, error)` is called for one that ends by itself; without an error, it has read all.
    """

    def __init__(self, fetching: Fetching, ended: Callable[[AnyCursor, BaseException | None], None]) -> None:
        self._fetching = fetching
        self._ended = ended
        self._tasks: dict[TopicPartition, asyncio.Task[None]] = {}
        self._stopping: set[asyncio.Task[None]] = set()

    def start(self, cursor: AnyCursor) -> None:
        """Fetch a partition from its cursor on."""
        task = asyncio.get_running_loop().create_task(Reader(self._fetching, cursor).read())
        task.add_done_callback(partial(self._done, cursor))
        self._tasks[cursor.topic_partition] = task

    def stop(self, partition: TopicPartition) -> None:
        """Stop a reader. Its end is not awaited: a cancelled caller would leave the partition without one."""
        task = self._tasks.pop(partition, None)
        if task is not None:
            task.cancel()
            self._stopping.add(task)
            task.add_done_callback(self._stopping.discard)

    async def close(self) -> None:
        """Stop all, and wait for their end."""
        for partition in list(self._tasks):
            self.stop(partition)
        await asyncio.gather(*self._stopping, return_exceptions=True)

    def _done(self, cursor: AnyCursor, task: asyncio.Task[None]) -> None:
        if self._tasks.get(cursor.topic_partition) is not task:
            return  # it was stopped
        del self._tasks[cursor.topic_partition]
        cancelled = errors.ClientClosed("reading was cancelled")
        self._ended(cursor, cancelled if task.cancelled() else task.exception())
