"""KeyIndexes: the key indexes of a node's topics, and the task that does their upkeep."""

from __future__ import annotations

import asyncio
from concurrent.futures import Executor
from contextlib import suppress
from typing import Final

from quorumlog.node.base.encryption import Encryption
from quorumlog.node.base.yield_budget import yield_now
from quorumlog.node.keys.file_store import FileStore
from quorumlog.node.keys.scanning import Scanner
from quorumlog.node.keys.topic_index import Shared, TopicIndex
from quorumlog.node.keys.upkeep import Upkeep
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.topics import Topic
from quorumlog.node.reading.encoder import Encoder
from quorumlog.node.reading.reader import Reader
from quorumlog.storage.errors import StorageError
from quorumlog.storage.keys.key_file import KeyFile
from quorumlog.storage.log import Log

UPKEEP_S: Final = 1.0


class KeyIndexes:
    """A topic gets its index when it is first read by key, or from the files of an earlier process."""

    def __init__(
        self,
        machine: LogMachine,
        log: Log,
        executor: Executor,
        reading: tuple[Reader, Encoder, Encryption],
        unwritten_bytes_max: int,
    ) -> None:
        reader, encoder, encryption = reading
        scanner, store = Scanner(reader, encoder), FileStore(log, executor)
        self._shared = Shared(machine, log, reader, encryption, scanner, store, unwritten_bytes_max)
        self._executor = executor
        self._queue = encoder.conversions.reads
        self._upkeeps: dict[int, Upkeep] = {}  # by topic id
        # Of an earlier process, until this one has applied their entries. None: they are not listed yet.
        self._found: list[KeyFile] | None = None
        self._loading = asyncio.Lock()
        self._has_work = asyncio.Event()

    async def of(self, topic: Topic) -> TopicIndex:
        """Return a topic's index, which may be empty."""
        if self._found is None or self._found:
            await self._load()
        return self._index_of(topic)

    def _index_of(self, topic: Topic) -> TopicIndex:
        if (upkeep := self._upkeeps.get(topic.topic_id)) is None:
            upkeep = Upkeep(self._shared, TopicIndex(self._shared, topic), self._queue)
            self._upkeeps[topic.topic_id] = upkeep
            self._has_work.set()
        return upkeep.index

    async def _load(self) -> None:
        machine, log = self._shared.machine, self._shared.log
        async with self._loading:
            if self._found is None:
                self._found = sorted(await self._shared.store.load(), key=lambda each: each.origin)
            for file in self._found[:]:
                if not machine.applied_index < file.origin.last_index <= log.last_index:
                    await self._adopt(file)
                    self._found.remove(file)

    async def _adopt(self, file: KeyFile) -> None:
        machine, index = self._shared.machine, file.origin.last_index
        with suppress(StorageError):
            if index <= machine.applied_index:
                term = await asyncio.get_running_loop().run_in_executor(
                    self._executor, self._shared.log.term_at, index
                )
                if (topic := machine.topics.with_id(file.topic_id)) is not None:
                    self._index_of(topic).adopt(file, term)
                    return
        self._shared.store.discard(file)

    async def run(self) -> None:
        """Do the upkeep until this is cancelled. A node without an index has none."""
        try:
            while True:
                self._has_work.clear()
                if await self.run_once():
                    await yield_now()
                elif self._upkeeps or self._found:
                    await asyncio.sleep(UPKEEP_S)
                else:
                    await self._has_work.wait()
        finally:
            self._shared.store.close()

    async def run_once(self) -> bool:
        """Give each index one turn, and return whether more work is due at once."""
        await self._load()
        # During a replay, these topics' new records are in files that cannot be adopted yet.
        replaying = {each.topic_id for each in self._found or ()}
        has_more = False
        for topic_id, upkeep in list(self._upkeeps.items()):
            if self._shared.machine.topics.with_id(topic_id) is upkeep.index.topic:
                has_more |= await upkeep.run_once(follows=topic_id not in replaying)
            else:
                upkeep.index.discard(upkeep.index.parts)
                del self._upkeeps[topic_id]
            await yield_now()
        await self._shared.store.delete_discarded()
        return has_more
