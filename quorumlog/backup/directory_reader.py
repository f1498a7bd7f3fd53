"""The backup source for the data directory of a stopped node.

It reads a temporary copy of the log, in which sealed files are hard links, so the original is not modified.
The backup includes the node's whole log, even uncommitted entries. A restore skips the batches of open and
aborted Kafka transactions.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, ExitStack, contextmanager, nullcontext, suppress
from hashlib import blake2b
from itertools import zip_longest
from pathlib import Path
from typing import Final

from quorumlog.backup.index import BackupError, BackupTopic
from quorumlog.backup.restorer import Inherited, InheritedTopic
from quorumlog.node.base.encryption import Encryption
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.data_directory import ADOPTED, Identity, identity_of
from quorumlog.node.config.node_config import CLUSTER_ID_BYTES
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.reading.encoder import Encoder
from quorumlog.node.reading.reader import Reader
from quorumlog.node.reading.selection import MAX_BYTES, Isolation, TopicPartition, ignore_lost
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.storage.archive.merging import MERGED_RECORDS
from quorumlog.storage.catalogue.archived_topic import NOT_ARCHIVED
from quorumlog.storage.disk.files import OsFiles
from quorumlog.storage.errors import ObjectLost
from quorumlog.storage.format.keyring import NO_KEYS, Keyring
from quorumlog.storage.format.manifest import NO_DIRECTORY, LogIdentity
from quorumlog.storage.lifecycle.opening import LOCK_NAME
from quorumlog.storage.log import Log

_COPY: Final = ".backup-"
_SEALED: Final = (".log", ".index", ".view", ".state")


class DirectoryReader:
    """Reads a stopped node's snapshot and batches. Create it with read_directory()."""

    is_agreed: Final = False
    is_leased: Final = True
    overtaken: Final = frozenset[int]()

    def __init__(self, cluster: str, log: Log, executor: ThreadPoolExecutor, keyring: Keyring) -> None:
        """Replay the log. Raises StorageError, UnknownEntry."""
        self.unread: list[entry_pb2.LostRange] = []
        self._inherited: Inherited | None = None
        self._cluster = cluster
        self._log = log
        self._machine = LogMachine(log.offset_indexes)
        self._reader = Reader(self._machine, log, executor)
        self._encoder = Encoder(
            self._reader, self._machine, log, executor, Encryption(self._machine, keyring)
        )
        base, state = log.load_snapshot()
        self._machine.restore(base, state)
        for index in range(base, log.last_index + 1):
            frame = log.read(index)
            if frame.starts_segment:
                self._machine.begin_segment(index)
            self._machine.apply(frame)

    def lease(self) -> AbstractAsyncContextManager[None]:
        """Do nothing: a stopped node deletes no records."""
        return nullcontext()

    async def state(self) -> tuple[str, entry_pb2.StateSnapshot]:
        """Return the cluster's name, and a snapshot as of the log's last entry."""
        state = entry_pb2.StateSnapshot.FromString(self._machine.snapshot())
        for topic in state.topics:
            if self._inherited is not None and (kept := self._inherited.topics.get(topic.topic_id)):
                for partition, end in zip(topic.partitions, kept.ends, strict=False):
                    partition.start_offset = max(partition.start_offset, end)
        return self._cluster, state

    def leave_remote(self) -> Inherited | None:
        """Leave each topic's files up to its last remote one out of the backup. Raises BackupError."""
        machine, archive, topics = self._machine, self._log.archive, {}
        for topic in machine.tiering.topics():
            if not (archived := archive.topics.get(topic.topic_id, NOT_ARCHIVED)).remote:
                continue
            count = 1 + max(number for number, each in enumerate(archived.files) if each in archived.remote)
            files, summaries = archived.files[:count], archive.files_of(topic.topic_id).summaries
            if not summaries.keys() >= set(files):
                raise BackupError(f"the data directory is incomplete: {topic.name} lacks an archive file")
            ends = list(map(max, zip_longest(*(summaries[each].ends for each in files), fillvalue=0)))
            starts = [each.start_offset for each in topic.partitions]
            topics[topic.topic_id] = InheritedTopic(
                files, archived.sizes[:count], archived.remote, starts, ends
            )
        if machine.tiering.bucket:
            self._inherited = Inherited(machine.object_folder, archive.directory, topics)
        return self._inherited

    async def has_same_records(self, topic: BackupTopic, time_ms: int) -> bool:
        """Return False: this backup builds on no earlier one."""
        return False

    async def batches(
        self, topic: entry_pb2.TopicState, partition: int, offset: int, end: int
    ) -> AsyncIterator[service_pb2.FetchedBatch]:
        """Yield the batches of a partition up to an offset. Raises BackupError, StorageError."""
        found = self._machine.topics.with_id(topic.topic_id)
        assert found is not None, "a topic that is being backed up must exist in the node's log"
        place = TopicPartition(found, partition)
        while (offset := self._after_lost_gap(place, offset)) < end:
            try:
                selected = await self._reader.select(
                    place, offset, MAX_BYTES, Isolation.STORED, on_lost=ignore_lost
                )
                message = await self._encoder.message(selected, as_stored=True, merged_records=MERGED_RECORDS)
            except ObjectLost as error:
                if (until := min(end, error.end)) <= offset:
                    raise
                lost = entry_pb2.LostRange(
                    topic_id=topic.topic_id, partition=partition, first=offset, end=until
                )
                self.unread.append(lost)
                offset = until
                continue
            except Refusal as refusal:  # files of the archive that this node still lacked
                raise BackupError(f"the data directory is incomplete: {refusal}") from refusal
            for batch in service_pb2.FetchResponse.FromString(message).batches:
                yield batch
            offset = selected.next_offset

    def _after_lost_gap(self, place: TopicPartition, offset: int) -> int:
        """Return `offset`, or the log's first offset if `offset` is in a gap between archive and log.

        Release 0.1.1 left such gaps by deleting empty archive files. If the recovered state is older than the
        last segment deletion, its list of archive files may be incomplete, so no gap is assumed.
        """
        offset_indexes = self._machine.offset_indexes
        is_current = self._machine.log_start >= self._log.bases[0]
        if (
            is_current
            and place.topic.topic_id in offset_indexes.archive.topics
            and not offset_indexes.is_archived(*place.key, offset)
        ):
            return max(offset, offset_indexes.first_logged_offset(*place.key))
        return offset


@contextmanager
def read_directory(path: Path, keyring: Keyring = NO_KEYS) -> Iterator[DirectoryReader]:
    """Open a stopped node's data directory for a backup. `keyring` is used only if a batch must be decrypted.

    Raises BackupError if the node is running; also DirectoryRefused, StorageError, UnknownEntry or OSError.
    """
    identity = identity_of(path)
    group, files = path / "group-0", OsFiles()
    lock = files.lock(group / LOCK_NAME) if (group / LOCK_NAME).exists() else None
    if lock is None:
        raise BackupError(
            f"{path}: the directory is in use, or no node has ever used it; to back up a running "
            "cluster, use --servers"
        )
    with ExitStack() as opened:
        opened.callback(lock.release)
        copy = opened.enter_context(_private_copy(group))
        log = Log.open(copy, _log_identity(identity), create=False)
        opened.callback(log.close)
        executor = opened.enter_context(ThreadPoolExecutor(1, thread_name_prefix="read"))
        yield DirectoryReader(identity.cluster, log, executor, keyring)


def _log_identity(identity: Identity) -> LogIdentity:
    cluster_id = blake2b(identity.cluster.encode(), digest_size=CLUSTER_ID_BYTES).digest()
    return LogIdentity(cluster_id, 0, NO_DIRECTORY if identity.files == ADOPTED else identity.directory_id)


@contextmanager
def _private_copy(group: Path) -> Iterator[Path]:
    """Yield a temporary copy of the log directory `group`, hard-linking immutable files where possible.

    Copies left by earlier runs are deleted, which is safe because the caller has locked the data directory.
    """
    for left in group.parent.glob(f"{_COPY}*"):
        shutil.rmtree(left)
    with tempfile.TemporaryDirectory(prefix=_COPY, dir=group.parent) as name:
        copy = Path(name) / group.name
        for folder, _, names in os.walk(group):
            target = copy / Path(folder).relative_to(group)
            target.mkdir()
            sealed = {Path(each).stem for each in names if each.endswith(".view")}
            for each in names:
                source = Path(folder, each)
                is_final = source.suffix == ".data" or (source.suffix in _SEALED and source.stem in sealed)
                _copy(source, target / each, links=is_final)
        yield copy


def _copy(source: Path, target: Path, *, links: bool) -> None:
    if links:
        with suppress(OSError):  # another file system, or one without links
            target.hardlink_to(source)
            return
    shutil.copyfile(source, target)
