"""FileStore: lists, writes and deletes the files of a node's key indexes, in threads and in short steps."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Executor
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Final, TypeAlias, TypeVar

from quorumlog.node.base.conversion_budget import ConversionQueue
from quorumlog.storage.errors import Corrupt, NoSpace
from quorumlog.storage.keys.key_file import (
    ENTRY_BYTES,
    NAME,
    KeyDirectory,
    KeyFile,
    Owner,
    file_name,
    write_in_steps,
)
from quorumlog.storage.keys.part import Origin
from quorumlog.storage.keys.spans import Spans
from quorumlog.storage.log import Log

logger = logging.getLogger(__name__)

DIRECTORY: Final = "key-index"  # beside the segments and the archive
_UNFINISHED: Final = ".tmp"
_SPARE_BYTES: Final = 256 << 20  # of the disk stay free, so that an index does not cause a refused write
_STEP_ENTRIES: Final = 4_096
_STEP_US: Final = 2_000

Description: TypeAlias = tuple[Spans, Origin, Owner]
_T = TypeVar("_T")


class FileStore:
    """A file has its final name only when it is complete."""

    def __init__(self, log: Log, executor: Executor) -> None:
        archive = log.archive
        self._files = archive.directory.files
        self._path = archive.directory.path.parent / DIRECTORY
        self._directory = KeyDirectory(self._files, self._path, archive.loader)
        self._executor = executor
        self._numbers = count()
        self._discarded: list[str] = []

    async def load(self) -> list[KeyFile]:
        """Return the intact files of an earlier process, and discard the others. Call it first."""
        found = []
        for name in await self._in_thread(self._names):
            if NAME.fullmatch(name):
                with suppress(Corrupt):
                    found.append(await self._in_thread(partial(KeyFile, self._directory, name)))
                    continue
            self._discarded.append(name)
        await self.delete_discarded()
        self._numbers = count(1 + max([each.number for each in found], default=0))
        return found

    def _names(self) -> list[str]:
        try:
            names = [each.name for each in self._files.list(self._path)]
        except OSError:  # usually, nothing was ever indexed
            return []
        return sorted(each for each in names if NAME.fullmatch(each.removesuffix(_UNFINISHED)))

    async def write(
        self,
        topic_id: int,
        entries: Iterable[Sequence[int]],
        entries_max: int,
        description: Description,
        queue: ConversionQueue,
    ) -> KeyFile:
        """Write ascending entries, whose pieces are taken in a thread. Raises NoSpace, Corrupt."""
        name = file_name(topic_id, next(self._numbers), description[1].erased_through)
        steps = self._write_in_steps(name, entries, entries_max, description)
        try:
            while True:
                async with queue.permit(_STEP_US) as permit:
                    await permit.spend(_STEP_US)
                written: KeyFile | None = await self._in_thread(partial(next, steps))
                if written is not None:
                    return written
        except BaseException as error:
            self._discarded += name + _UNFINISHED, name
            if isinstance(error, OSError):
                raise NoSpace(f"cannot write {DIRECTORY}/{name}: {error}") from error
            raise

    def _write_in_steps(
        self, name: str, entries: Iterable[Sequence[int]], entries_max: int, description: Description
    ) -> Iterator[KeyFile | None]:
        if self._files.free_bytes(self._path.parent) < entries_max * ENTRY_BYTES + _SPARE_BYTES:
            raise NoSpace(f"cannot write {DIRECTORY}/{name}: the disk is nearly full")
        self._files.make_directory(self._path)
        unfinished, done = self._path / (name + _UNFINISHED), 0
        for size in write_in_steps(self._files.open(unfinished, create=True), entries, *description):
            if (done := done + max(size, _STEP_ENTRIES // 8)) >= _STEP_ENTRIES:
                done = 0
                yield None
        self._files.rename(unfinished, self._path / name)
        yield KeyFile(self._directory, name)

    async def mark_erased(self, file: KeyFile, index: int) -> KeyFile:
        """Rename a file that no redaction up to a Raft index concerns, and return it. Raises Corrupt."""
        name = file_name(file.topic_id, file.number, index)
        with suppress(OSError):  # opening it reports that
            await self._in_thread(partial(self._files.rename, self._path / file.name, self._path / name))
        return await self._in_thread(partial(KeyFile, self._directory, name))

    def discard(self, file: KeyFile) -> None:
        """Close a file, and leave it to `delete_discarded`."""
        self._directory.opened.pop(file, None)
        self._discarded.append(file.name)

    async def delete_discarded(self) -> None:
        while self._discarded:
            name = self._discarded.pop()
            try:
                await self._in_thread(partial(self._files.unlink, self._path / name))
            except FileNotFoundError:
                pass
            except OSError as error:
                logger.warning("cannot delete key index file %s: %s", name, error)

    def close(self) -> None:
        self._directory.opened.clear()

    async def _in_thread(self, work: Callable[[], _T]) -> _T:
        return await asyncio.get_running_loop().run_in_executor(self._executor, work)
