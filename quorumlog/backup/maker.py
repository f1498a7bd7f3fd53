"""Creates full and incremental backups."""

from __future__ import annotations

import asyncio
import random
from collections import deque
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Callable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
    Set,
)
from contextlib import AbstractAsyncContextManager, aclosing, suppress
from copy import deepcopy
from dataclasses import replace
from itertools import zip_longest
from pathlib import Path
from typing import Final, Protocol, TypeAlias

from quorumlog.backup.catalogue import UNFINISHED, backup_ids, index_name, read_index
from quorumlog.backup.checker import SUSPECT, is_intact, suspicion_of
from quorumlog.backup.index import FILES, FORMAT, MERGED_FORMAT, Backup, BackupError, BackupFile, BackupTopic
from quorumlog.backup.lock import Lock
from quorumlog.backup.target import FILES_AT_ONCE, MemoryFiles, Target
from quorumlog.node.machine.group.offset_set import OffsetSet
from quorumlog.node.machine.spared_records import spared_in, stored_starts_of
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.delays import without_hidden_names
from quorumlog.proto.features import Feature
from quorumlog.storage.archive.request import RewriteRequest
from quorumlog.storage.archive.writer import ArchiveWriter
from quorumlog.storage.format import ROW_WITH_OFFSETS, new_archive_sum
from quorumlog.storage.format.offset_index import BatchRow
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory

ROTATION: Final = "rotation"
TURNS: Final = 30  # backups per cycle: a month of daily ones
TURNS_AT_ONCE: Final = 1.45  # keeps a backup's rereads below 5%, unless a single file is larger

FILE_BYTES: Final = 32 << 20  # each file is built in memory
SMALL_BYTES: Final = 16 << 20  # a smaller last file is rewritten together with the new records
ATTEMPTS: Final = 10  # if topics are compacted or trimmed while they are read
CHECKPOINT_S: Final = 30.0  # between checkpoints, each of which lists all topics so far
WAIT_S: Final = 1.0  # the longest pause between checks of a prune's lock

_Known: TypeAlias = dict[int, tuple[BackupTopic, int]]  # by topic id, with the time of its backup


class Rotation:
    """Chooses which reused files an incremental backup verifies, in round-robin order across backups.

    Each backup verifies a fixed fraction (1/TURNS) of the bytes, starting where the previous backup stopped.
    That position is saved in a separate file, because older releases reject new fields in a backup's index.
    """

    def __init__(self, target: Target, birth_id: str) -> None:
        self._target = target
        self._name = f"{ROTATION}/{birth_id}"
        self._last_sum = self._allowance = 0

    def advance(self, files: Iterable[BackupFile]) -> set[str]:
        """Return the names of the reused files whose checksums this backup must verify. Raises OSError."""
        with suppress(BackupError, ValueError):  # missing or corrupt: the cycle restarts
            self._last_sum, self._allowance = map(int, self._target.read(self._name).split())
        queue = sorted(files, key=lambda file: (file.sum <= self._last_sum, file.sum))
        sizes = [file.size for file in queue]
        self._allowance = min(self._allowance, max(sizes, default=0)) + sum(sizes) // TURNS + 1
        due: set[str] = set()
        left = TURNS_AT_ONCE * sum(sizes) / TURNS
        for file in queue:
            if file.size > self._allowance or (due and file.size > left):
                break
            due.add(file.name)
            left -= file.size
            self._last_sum, self._allowance = file.sum, self._allowance - file.size
        return due

    def save(self) -> None:
        """Save where the next incremental backup resumes verifying files. Raises BackupError, OSError."""
        self._target.write(self._name, b"%d %d\n" % (self._last_sum, self._allowance))


class Source(Protocol):
    """The cluster or stopped node to back up: it supplies a snapshot, then the records that this covers."""

    @property
    def is_agreed(self) -> bool:
        """Whether all log entries of the source are known to be committed."""

    @property
    def overtaken(self) -> Set[int]:
        """The ids of the topics whose records retention deleted before they could be read."""

    @property
    def unread(self) -> Sequence[entry_pb2.LostRange]:
        """The offsets that were skipped, because their object of tiered storage is lost."""

    @property
    def is_leased(self) -> bool:
        """Whether retention and compaction have been postponed ever since the snapshot was read."""

    def lease(self) -> AbstractAsyncContextManager[None]:
        """Return a context manager that tries to postpone retention and compaction during the backup."""

    async def state(self) -> tuple[str, entry_pb2.StateSnapshot]:
        """Return the cluster's name, and a snapshot that includes every acknowledged write."""

    async def has_same_records(self, topic: BackupTopic, time_ms: int) -> bool:
        """Return whether all offsets of an earlier backup's topic were appended until that backup's time."""

    def batches(
        self, topic: entry_pb2.TopicState, partition: int, offset: int, end: int
    ) -> AsyncIterator[service_pb2.FetchedBatch]:
        """Yield a partition's batches from `offset` to `end`, except any deleted since the backup began."""


class BackupMaker:
    """Creates one backup, reusing the intact files of the previous one."""

    def __init__(
        self,
        source: Source,
        target: Target,
        bytes_per_s: float,
        report: Callable[[int, str], None],
        *,
        is_full: bool = False,
        warn: Callable[[str], None] = lambda problem: None,
        left_out: Mapping[int, Sequence[int]] | None = None,
    ) -> None:
        """Prepare a backup of `source` into `target`. With `is_full`, no earlier backup's files are reused.

        `bytes_per_s` limits the read rate; 0 means no limit. `report` is called with the bytes read so far
        and the topic, and `warn` with the reason for each wait or retry. Not even spared jobs are copied from
        before the offsets in `left_out`, which are by topic id.
        """
        self._source = source
        self._target = target
        self._bytes_per_s = bytes_per_s
        self._report = report
        self._is_full = is_full
        self._warn = warn
        self._left_out = left_out or {}
        self._spared: dict[int, dict[int, OffsetSet]] = {}  # of this attempt's snapshot: see spared_in()
        self._spared_read: list[tuple[int, int, OffsetSet]] = []  # those that it has read, with their place
        self._done = 0
        self._began_s = asyncio.get_running_loop().time()
        self._intact: set[str] = set()  # files in the target that this backup has checked or written
        self._writes: deque[tuple[asyncio.Future[None], int]] = deque()  # in flight, with their sizes
        self._copied: dict[int, BackupTopic] = {}  # by the previous attempt
        self._urgent: set[int] = set()  # topics that retention has overtaken: they are read first
        self._sizes: dict[str, int] = {}  # of the files in the target, as listed
        self._rotation: Rotation | None = None
        self._to_reread: set[str] = set()
        self._suspicions: set[str] = set()  # what `backup verify` has left

    async def make(self) -> Backup:
        """Create the backup, resuming from the files that an interrupted one has finished.

        If records are deleted before they are copied, it retries with a newer snapshot.

        Raises QuorumlogError, BackupError, OSError.
        """
        has_warned = False
        while True:
            with Lock(self._target, "backup") as lock:
                # The start is the id, so two backups must not share it.
                rival = lock.find_conflict(lambda kind, began: kind == "prune" or began == lock.began)
                if not rival:
                    async with self._source.lease():
                        backup = await self._consistent(lock.began)
                    self._publish(backup, lock)
                    return backup
            if not has_warned:
                self._warn(f"waiting for {rival}")
                has_warned = True
            await asyncio.sleep(random.uniform(0, WAIT_S))

    def _publish(self, backup: Backup, lock: Lock) -> None:
        """Complete the backup by writing its index. Fail if its lock against pruning was lost meanwhile."""
        lock.check()
        self._target.write(index_name(backup.id), backup.to_json())
        try:
            lock.check()
        except BackupError:
            self._target.delete(index_name(backup.id))
            raise
        self._target.delete(_unfinished(backup))
        for file in backup.files:
            if file.name in self._intact and suspicion_of(file) in self._suspicions:
                self._target.delete(suspicion_of(file))
        if self._rotation is not None:  # only now: a failed backup has not replaced the corrupt files
            self._rotation.save()

    async def _consistent(self, backup_id: str) -> Backup:
        """Back up the newest snapshot and its records. Retry if records are deleted during the backup."""
        self._began_s = asyncio.get_running_loop().time()
        for attempt in range(1, ATTEMPTS + 1):
            cluster, state = await self._source.state()
            self._spared, self._spared_read = spared_in(state), []
            backup = await self._attempt(backup_id, cluster, state)
            overtaken = [topic.name for topic in state.topics if topic.topic_id in self._source.overtaken]
            self._urgent |= self._source.overtaken
            why = "" if self._source.is_leased else ", because the leader did not postpone retention"
            _, later = await self._source.state()
            changed = overtaken or list(_compacted_or_deleted(state, later)) or self._with_ended_jobs(later)
            if not changed:
                return backup
            names = ", ".join(changed[:3])
            if attempt < ATTEMPTS:
                self._warn(
                    f"{names}: records were deleted during the backup{why}: retrying with a newer snapshot"
                )
        if overtaken:
            problem = "retention deletes records faster than they are copied: raise --rate or the retention"
            raise BackupError(f"{names}: {problem}")
        raise BackupError(f"{names}: topic compacted or deleted during every backup attempt: try again later")

    def _with_ended_jobs(self, later: entry_pb2.StateSnapshot) -> list[str]:
        """Return the topics whose spared jobs may have ended before they were read, which deletes them."""
        spared = spared_in(later) if self._spared_read else {}
        topic_ids = {
            topic_id
            for topic_id, number, jobs in self._spared_read
            if not all(map(spared.get(topic_id, {}).get(number, OffsetSet()).__contains__, jobs))
        }
        return [topic.name for topic in later.topics if topic.topic_id in topic_ids]

    async def _attempt(self, backup_id: str, cluster: str, state: entry_pb2.StateSnapshot) -> Backup:
        """Back up the snapshot `state` and the records that it covers, reusing files of earlier backups."""
        backup = Backup(
            id=backup_id,
            cluster=cluster,
            birth_id=state.birth_id.hex(),
            raft_index=state.raft_index,
            time_ms=state.time_ms,
            state=await self._put_state(state),
            is_agreed=self._source.is_agreed,
            format=MERGED_FORMAT if Feature.MERGED_BATCHES.is_in(state.feature_level) else FORMAT,
        )
        known = self._copied or await self._reusable_topics(backup, state)
        copied: dict[int, BackupTopic] = {}
        resumable = dict(known)
        now_s = asyncio.get_running_loop().time
        checkpoint_s = now_s()
        try:
            for topic in sorted(state.topics, key=lambda each: each.topic_id not in self._urgent):
                async with aclosing(self._topic(topic, state, known.get(topic.topic_id))) as steps:
                    async for so_far in steps:
                        copied[topic.topic_id] = so_far
                        unread = {each.topic_id for each in self._source.unread}
                        if topic.topic_id not in unread | self._source.overtaken:  # else it has a gap
                            resumable[topic.topic_id] = so_far
                        if now_s() - checkpoint_s >= CHECKPOINT_S:
                            self._checkpoint(backup, resumable)
                            checkpoint_s = now_s()
            while self._writes:
                await self._writes.popleft()[0]
        except BaseException:
            await asyncio.gather(*(write for write, _ in self._writes), return_exceptions=True)
            with suppress(BackupError, OSError):
                self._checkpoint(backup, resumable)
            raise
        self._copied = copied
        if unread_ranges := [each for each in self._source.unread if each.topic_id in copied]:
            state = deepcopy(state)
            state.lost.extend(unread_ranges)
            backup = replace(backup, state=await self._put_state(state), is_agreed=False)
        return replace(backup, topics=tuple(copied[each.topic_id] for each in state.topics))

    def _checkpoint(self, backup: Backup, topics: dict[int, BackupTopic]) -> None:
        """Record the files written so far, so that the next backup can resume if this one is interrupted."""
        if topics and backup.is_agreed:
            self._target.write(_unfinished(backup), replace(backup, topics=tuple(topics.values())).to_json())

    async def _put_state(self, state: entry_pb2.StateSnapshot) -> BackupFile:
        content = state.SerializeToString(deterministic=True)
        sum_ = new_archive_sum()
        sum_.update(content)
        file = BackupFile(int.from_bytes(sum_.digest(), "little"), "state", len(content))
        # Write it even if it exists: the directory fsync also covers files that a killed backup left.
        await asyncio.to_thread(self._target.write, file.name, content)
        return file

    async def _reusable_topics(
        self, backup: Backup, state: entry_pb2.StateSnapshot
    ) -> dict[int, BackupTopic]:
        """Return the topics to build on. After a rollback, their offsets may have other records."""
        found, known = await asyncio.to_thread(self._prepare_reuse, backup), {}
        for topic in state.topics:
            earlier, time_ms = found.get(topic.topic_id, (None, 0))
            if (
                earlier is not None
                and earlier.files
                and await self._source.has_same_records(earlier, time_ms)
            ):
                known[topic.topic_id] = earlier
        return known

    def _prepare_reuse(self, backup: Backup) -> _Known:
        """Return the topics of an earlier backup, and choose which of its files to verify."""
        known, self._suspicions = self._known_topics(backup), set(self._target.names(SUSPECT))
        if known:
            self._sizes = self._target.sizes(FILES)
            self._rotation = Rotation(self._target, backup.birth_id)
            self._to_reread = self._rotation.advance(
                file for each, _ in known.values() for file in each.files
            )
        return known

    def _known_topics(self, backup: Backup) -> _Known:
        """Return the topics already saved by this cluster's newest backup, or by an interrupted backup."""
        if self._is_full or not (backup.is_agreed and backup.birth_id):  # a log without an id could be any
            return {}
        newest_first = [index_name(each) for each in reversed(backup_ids(self._target))]
        return self._first_usable(newest_first, backup) | self._first_usable([_unfinished(backup)], backup)

    def _first_usable(self, names: Sequence[str], backup: Backup) -> _Known:
        """Return the topics of the first earlier backup in `names` whose files `backup` can reuse."""
        for name in names:
            with suppress(BackupError):  # missing or corrupt: its records are copied again
                earlier = read_index(self._target, name)
                is_trusted = earlier.is_agreed and earlier.format >= FORMAT
                # A concurrent backup may have a newer snapshot.
                if (
                    is_trusted
                    and earlier.birth_id == backup.birth_id
                    and earlier.raft_index <= backup.raft_index
                ):
                    return {topic.topic_id: (topic, earlier.time_ms) for topic in earlier.topics}
        return {}

    async def _topic(
        self, topic: entry_pb2.TopicState, state: entry_pb2.StateSnapshot, known: BackupTopic | None
    ) -> AsyncGenerator[BackupTopic, None]:
        """Back up a topic, reusing the last backup's files unless it has since been compacted or redacted.

        Yields a BackupTopic that describes the progress after each new file. The last one is complete.
        """
        ends = tuple(partition.next_offset for partition in topic.partitions)
        starts = clean = self._starts(topic)
        # A file with spared jobs counts as trimmed, because some of them may have ended.
        trimmed = [partition.start_offset for partition in topic.partitions]
        files: list[BackupFile] = []
        reached: Sequence[int] = ()
        if known is not None and known.thinned_at == topic.thinned_at:
            if self._copied:  # reading the oldest records again would only renew the race with retention
                clean, trimmed = known.starts, []
            for file, file_ends in known.files_with_ends():
                is_needed = _overlap((file.starts, file_ends), (starts, ends))
                has_trimmed = _overlap((file.starts, file_ends), (known.starts, trimmed))
                grows = file is known.files[-1] and file.size < SMALL_BYTES and file_ends != ends
                grows = grows and not (self._copied and topic.topic_id in self._spared)
                if is_needed and not has_trimmed and not grows and await self._is_reusable(file):
                    files += [each async for each, _ in self._read(topic, reached, file.starts, state)]
                    files.append(file)
                    reached = file_ends
        whole = BackupTopic(topic.topic_id, topic.name, ends, (), topic.thinned_at, clean)
        async for file, file_ends in self._read(topic, reached, ends, state):
            files.append(file)
            yield replace(whole, ends=file_ends, files=tuple(files))
        yield replace(whole, files=tuple(files))

    def _starts(self, topic: entry_pb2.TopicState) -> tuple[int, ...]:
        """Return each partition's first offset to copy."""
        stored = stored_starts_of(topic, self._spared.get(topic.topic_id, {}))
        return tuple(map(max, zip_longest(stored, self._left_out.get(topic.topic_id, ()), fillvalue=0)))

    async def _is_reusable(self, file: BackupFile) -> bool:
        """Return whether an earlier backup's file has the right size and, if a check is due, checksum."""
        is_good = file.name in self._intact or self._sizes.get(file.name) == file.size
        if is_good and (file.name in self._to_reread or suspicion_of(file) in self._suspicions):
            is_good = await asyncio.to_thread(self._is_stored, file)
        if not is_good:
            self._warn(f"{file.name} is missing or corrupt: copying its records again")
        return is_good

    async def _read(
        self,
        topic: entry_pb2.TopicState,
        firsts: Sequence[int],
        ends: Sequence[int],
        state: entry_pb2.StateSnapshot,
    ) -> AsyncIterator[tuple[BackupFile, tuple[int, ...]]]:
        """Copy records from offsets `firsts` to `ends` into files; yield each file and its end offsets."""
        starts = self._starts(topic)
        extents = tuple(
            (min(max(start, first), end), end)
            for start, first, end in zip_longest(starts, firsts, ends, fillvalue=0)
        )
        if all(first == end for first, end in extents):
            return
        for number, jobs in self._spared.get(topic.topic_id, {}).items():
            if number < len(extents):
                self._spared_read.append((topic.topic_id, number, jobs.between(*extents[number])))
        raft_index, with_timestamps = state.raft_index, Feature.TIMESTAMPS.is_in(state.feature_level)
        order = RewriteRequest(
            topic.topic_id, 0, (), (), raft_index + 1, extents, with_timestamps=with_timestamps
        )
        memory = MemoryFiles()
        writer = ArchiveWriter(SegmentDirectory(memory.file_system, Path()), order, "backup", FILE_BYTES)
        for number, (start, end) in enumerate(extents):
            async for batch in self._source.batches(topic, number, start, end):
                row = BatchRow.of(batch.header, raft_index, batch.base_offset, batch.append_time_ms, 0)
                if row.count < row.span:
                    row = row._replace(flags=row.flags | ROW_WITH_OFFSETS)
                if batch.is_private:
                    row = row.as_private()
                finished = len(writer.sums)
                writer.add(number, row, batch.body)
                if len(writer.sums) > finished:
                    yield await self._upload(writer, memory), writer.begins[-1]
                await self._pace(len(batch.body), without_hidden_names(topic.name))
        writer.finish()
        yield await self._upload(writer, memory), tuple(ends)

    async def _upload(self, writer: ArchiveWriter, memory: MemoryFiles) -> BackupFile:
        """Start uploading the archive file that `writer` has just completed, and return its description."""
        number = len(writer.sums) - 1
        file = BackupFile(writer.sums[number], "data", writer.sizes[number], writer.begins[number])
        await self._put(file, memory.pop(writer.names[number]))
        return file

    async def _pace(self, size: int, topic: str) -> None:
        self._done += size
        self._report(self._done, topic)
        if self._bytes_per_s:
            ahead_s = self._began_s + self._done / self._bytes_per_s - asyncio.get_running_loop().time()
            if ahead_s > 0.01:
                await asyncio.sleep(ahead_s)

    async def _put(self, file: BackupFile, content: bytearray) -> None:
        """Start an upload, once the files and bytes in flight are below their limits."""
        writes = self._writes
        while len(writes) >= FILES_AT_ONCE or sum(size for _, size in writes) > SMALL_BYTES:
            await writes.popleft()[0]
        writes.append(
            (asyncio.get_running_loop().run_in_executor(None, self._write, file, content), file.size)
        )

    def _write(self, file: BackupFile, content: bytearray) -> None:
        if not self._is_stored(file):
            self._target.write(file.name, content)
            self._intact.add(file.name)

    def _is_stored(self, file: BackupFile) -> bool:
        """Return whether a file exists in the backup location and matches its checksum."""
        if file.name in self._intact or is_intact(file, self._target.pieces(file.name)):
            self._intact.add(file.name)
        return file.name in self._intact


def _unfinished(backup: Backup) -> str:
    return f"{UNFINISHED}/{backup.birth_id}.json"


def _overlap(one: tuple[Sequence[int], Sequence[int]], other: tuple[Sequence[int], Sequence[int]]) -> bool:
    """Return whether two ranges share an offset. Each is (start offsets, end offsets), by partition."""
    return any(max(a, c) < min(b, d) for a, b, c, d in zip_longest(*one, *other, fillvalue=0))


def _compacted_or_deleted(state: entry_pb2.StateSnapshot, later: entry_pb2.StateSnapshot) -> Iterator[str]:
    """Yield the topics that were compacted or deleted between two snapshots.

    Their backup may be incomplete: compaction can delete a record in favour of one newer than the backup.
    """
    topics = {topic.topic_id: topic for topic in later.topics}
    rewritten = {each.topic_id for each in later.archived if each.raft_index > state.raft_index}
    for topic in state.topics:
        now = topics.get(topic.topic_id)
        if now is None or now.compacted_at != topic.compacted_at:
            yield topic.name
        elif (
            not Feature.TOPIC_HISTORY.is_in(state.feature_level)
            and now.thinned_at != topic.thinned_at
            and now.topic_id in rewritten
        ):
            yield topic.name  # such a log does not say whether that was a compaction
