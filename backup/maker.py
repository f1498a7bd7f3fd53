"""BackupMaker: makes a backup of a cluster. It reuses the intact files of the one before."""

from __future__ import annotations

import asyncio
import datetime as dt
import tempfile
from collections.abc import AsyncIterator, Callable, Sequence, Set
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final, Protocol

from quorumlog.backup.catalogue import backup_ids, index_name, read_index
from quorumlog.backup.checker import is_intact
from quorumlog.backup.index import FORMAT, Backup, BackupError, BackupFile, BackupTopic
from quorumlog.backup.target import Target
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.storage.archive.order import CondenseOrder
from quorumlog.storage.archive.writer import FILE_BYTES, ArchiveWriter
from quorumlog.storage.files import OsFiles
from quorumlog.storage.format import ROW_WITH_OFFSETS, new_archive_sum
from quorumlog.storage.segment_directory import SegmentDirectory
from quorumlog.storage.view import BatchRow

UNFINISHED: Final = "unfinished"
SMALL_BYTES: Final = 16 << 20  # a smaller file is made again, with what came after it
ATTEMPTS: Final = 10  # if topics are compacted or trimmed while they are read


class Source(Protocol):
    """A cluster as of the state that was read last: see ClusterReader, DirectoryReader."""

    @property
    def is_agreed(self) -> bool:
        """See Backup."""

    @property
    def overtaken(self) -> Set[int]:
        """The topics of which retention has deleted records before they could be read."""

    async def state(self) -> tuple[str, entry_pb2.StateSnapshot]:
        """Return the cluster's name, and a state with all that was acknowledged before."""

    def batches(
        self, topic: entry_pb2.TopicState, partition: int, offset: int, end: int
    ) -> AsyncIterator[service_pb2.FetchedBatch]:
        """Yield the batches of a partition up to an offset, less what has gone since."""


class BackupMaker:
    """See the module. One backup for each."""

    def __init__(
        self,
        source: Source,
        target: Target,
        bytes_per_s: float,
        report: Callable[[int, str], None],
        *,
        is_full: bool = False,
    ) -> None:
        """`bytes_per_s`: of reading; 0: no limit. `report` gets the bytes read so far, and the topic.

        `is_full`: reuse nothing of earlier backups.
        """
        self._source = source
        self._target = target
        self._bytes_per_s = bytes_per_s
        self._report = report
        self._is_full = is_full
        self._done = 0
        self._began_s = asyncio.get_running_loop().time()
        self._intact: set[str] = set()  # files in the target that this backup has checked or written
        self._copied: dict[int, BackupTopic] = {}  # by the attempt before
        self._urgent: set[int] = set()  # topics that retention has overtaken: they are read first

    async def make(self) -> Backup:
        """Make a backup. After an interruption a new one goes on with what was finished.

        If records of its state are deleted before they are copied, it moves on to a later state.

        Raises QuorumlogError, BackupError, OSError.
        """
        for _ in range(ATTEMPTS):
            cluster, state = await self._source.state()
            backup, unfinished = await self._attempt(cluster, state)
            overtaken = [topic.name for topic in state.topics if topic.topic_id in self._source.overtaken]
            self._urgent |= self._source.overtaken
            _, later = await self._source.state()
            changed = _thinned(state, later)
            if not changed and not overtaken:
                self._target.write(index_name(backup.id), backup.to_json())
                self._target.delete(unfinished)
                return backup
        if overtaken:
            problem = "retention deletes records faster than they are copied: raise --rate, or the limits"
            raise BackupError(f"{', '.join(overtaken[:3])}: {problem}")
        raise BackupError(
            f"{', '.join(changed[:3])}: compacted, redacted or deleted whenever it was read: try again later"
        )

    async def _attempt(self, cluster: str, state: entry_pb2.StateSnapshot) -> tuple[Backup, str]:
        """Copy all that is new as of a state; return the backup, and the name of what notes its progress."""
        with tempfile.TemporaryDirectory(prefix="quorumlog-backup-") as name:
            now = dt.datetime.now(dt.UTC)
            backup = Backup(
                id=f"{now:%Y%m%dT%H%M%S}{now.microsecond // 1000:03}Z",
                cluster=cluster,
                birth_id=state.birth_id.hex(),
                raft_index=state.raft_index,
                time_ms=state.time_ms,
                state=await self._put_state(state, Path(name) / "state"),
                is_agreed=self._source.is_agreed,
            )
            unfinished = f"{UNFINISHED}/{backup.birth_id}.json"
            known = self._copied or self._known_topics(backup, unfinished)
            directory = SegmentDirectory(OsFiles(), Path(name))
            for topic in sorted(state.topics, key=lambda each: each.topic_id not in self._urgent):
                done = await self._topic(topic, state, known.get(topic.topic_id), directory)
                backup = backup.with_topic(done)
                self._target.write(unfinished, backup.to_json())
        self._copied = {topic.topic_id: topic for topic in backup.topics}
        return replace(backup, topics=tuple(self._copied[each.topic_id] for each in state.topics)), unfinished

    async def _put_state(self, state: entry_pb2.StateSnapshot, path: Path) -> BackupFile:
        content = state.SerializeToString(deterministic=True)
        sum_ = new_archive_sum()
        sum_.update(content)
        file = BackupFile(int.from_bytes(sum_.digest(), "little"), "state", len(content))
        await asyncio.to_thread(path.write_bytes, content)
        await self._put(file, path)
        return file

    def _known_topics(self, backup: Backup, unfinished: str) -> dict[int, BackupTopic]:
        """Return the topics that the newest backup of this cluster has, or an interrupted one."""
        if self._is_full or not (backup.is_agreed and backup.birth_id):  # a log without an id could be any
            return {}
        known: dict[int, BackupTopic] = {}
        for name in (*map(index_name, backup_ids(self._target)[-1:]), unfinished):
            with suppress(BackupError):  # missing or corrupt: its records are copied again
                earlier = read_index(self._target, name)
                is_trusted = earlier.is_agreed and earlier.format == FORMAT
                # One that runs beside this one may have a later state.
                if (
                    is_trusted
                    and earlier.birth_id == backup.birth_id
                    and earlier.raft_index <= backup.raft_index
                ):
                    known |= {topic.topic_id: topic for topic in earlier.topics}
        return known

    async def _topic(
        self,
        topic: entry_pb2.TopicState,
        state: entry_pb2.StateSnapshot,
        known: BackupTopic | None,
        directory: SegmentDirectory,
    ) -> BackupTopic:
        """Back up a topic; a compaction or redaction since the last time makes all of it new."""
        ends = tuple(partition.next_offset for partition in topic.partitions)
        starts = [partition.start_offset for partition in topic.partitions]
        files: list[BackupFile] = []
        if known is not None and known.thinned_at == topic.thinned_at:
            reached = known.ends
            for file in known.files_from(starts):
                if not await self._is_there(file):
                    reached = file.starts
                    break
                files.append(file)
            if files and files[-1].size < SMALL_BYTES and reached != ends:
                reached = files.pop().starts
            new_ones = [0] * (len(starts) - len(reached))
            starts = [max(pair) for pair in zip(starts, (*reached, *new_ones), strict=True)]
        if any(start < end for start, end in zip(starts, ends, strict=True)):
            extents = tuple((min(pair), pair[1]) for pair in zip(starts, ends, strict=True))
            files += await self._read(topic, extents, state.raft_index, directory)
        return BackupTopic(topic.topic_id, topic.name, ends, tuple(files), topic.thinned_at)

    async def _read(
        self,
        topic: entry_pb2.TopicState,
        extents: Sequence[tuple[int, int]],
        raft_index: int,
        directory: SegmentDirectory,
    ) -> list[BackupFile]:
        """Read records into files; each goes to the target when it is full."""
        order = CondenseOrder(topic.topic_id, 0, (), (), raft_index + 1, tuple(extents))
        writer = ArchiveWriter(directory, order, "backup", FILE_BYTES)
        files: list[BackupFile] = []
        for number, (start, end) in enumerate(extents):
            async for batch in self._source.batches(topic, number, start, end):
                row = BatchRow.of(batch.header, raft_index, batch.base_offset, batch.append_time_ms, 0)
                if row.count < row.span:
                    row = row._replace(flags=row.flags | ROW_WITH_OFFSETS)
                writer.add(number, row, batch.body)
                await self._upload(writer, directory, files)
                await self._pace(len(batch.body), topic.name)
        writer.finish()
        await self._upload(writer, directory, files)
        return files

    async def _upload(
        self, writer: ArchiveWriter, directory: SegmentDirectory, files: list[BackupFile]
    ) -> None:
        """Move finished files to the target, and note them in `files`."""
        for number in range(len(files), len(writer.sums)):
            file = BackupFile(writer.sums[number], "data", writer.sizes[number], writer.begins[number])
            path = directory.path / writer.names[number]
            await self._put(file, path)
            path.unlink()
            files.append(file)

    async def _pace(self, size: int, topic: str) -> None:
        self._done += size
        self._report(self._done, topic)
        if self._bytes_per_s:
            ahead_s = self._began_s + self._done / self._bytes_per_s - asyncio.get_running_loop().time()
            if ahead_s > 0.01:
                await asyncio.sleep(ahead_s)

    async def _put(self, file: BackupFile, path: Path) -> None:
        """Copy a file to the target, unless it is there."""
        if not await self._is_there(file):
            await asyncio.to_thread(self._target.put, file.name, path)
            self._intact.add(file.name)

    async def _is_there(self, file: BackupFile) -> bool:
        """Read a file in the target to its end, and say whether it is intact."""
        if file.name in self._intact or await asyncio.to_thread(
            is_intact, file, self._target.pieces(file.name)
        ):
            self._intact.add(file.name)
        return file.name in self._intact


def _thinned(state: entry_pb2.StateSnapshot, later: entry_pb2.StateSnapshot) -> list[str]:
    """Return the topics whose records were perhaps not all there any more when they were read.

    A compaction takes out a record because of a later one, which the backup does not have.
    """
    now = {topic.topic_id: topic.thinned_at for topic in later.topics}
    return [topic.name for topic in state.topics if now.get(topic.topic_id) != topic.thinned_at]
