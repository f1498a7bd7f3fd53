"""Archive: finds a batch by its offset in the archive files that are at this node."""

from __future__ import annotations

from bisect import bisect_right
from collections import OrderedDict
from collections.abc import Iterable, Mapping, Sequence, Set
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from quorumlog.storage.archive.archived_topic import ArchivedTopic
from quorumlog.storage.archive.batch_file import BatchFile
from quorumlog.storage.archive.order import Condensed, CondenseOrder, Outcome
from quorumlog.storage.archive.writer import name_files
from quorumlog.storage.check import PIECE_BYTES, FileCheck, Source, Steps
from quorumlog.storage.copy import Copy
from quorumlog.storage.errors import Damaged, NoSpace, NotHere, SyncFailed
from quorumlog.storage.fences import Fences, SealedFile
from quorumlog.storage.files import NO_SPACE_ERRORS, File, OsFiles, opening_to_read
from quorumlog.storage.format import new_archive_sum
from quorumlog.storage.segment_directory import SegmentDirectory
from quorumlog.storage.view import BatchRow

OPEN_FILES: Final = 64  # maps and descriptors that are kept
SUFFIX: Final = "data"


def archive_file(sum_: int) -> SealedFile:
    """Return the archive file of that sum."""
    return SealedFile(sum_, SUFFIX)


class Differences(NamedTuple):
    """The files that are here, beside those that all nodes have agreed upon."""

    lacking: Set[int]  # they have not arrived yet
    unlisted: Set[int]  # they are here, and no topic names them
    named_index: int  # of the newest entry that names files; 0: there is none


class Archive:
    """See the module. Lookups come on one thread.

    - Only files that all nodes have agreed upon are read: `topics` names them.
    - A file has its name when it is whole and durable, and never changes.
    """

    def __init__(self, directory: SegmentDirectory, fences: Fences) -> None:
        """`directory` need not exist. Of the files there it knows what `look` has found."""
        self.topics: Mapping[int, ArchivedTopic] = {}  # the state machine's
        self.missing: frozenset[SealedFile] = frozenset()  # that this node needs, and has to get
        self.directory = directory
        self._fences = fences
        self._here: set[int] = set()
        self._differences: Differences | None = None  # None: the files here have changed since
        self._compared: Mapping[int, ArchivedTopic] = {}  # `topics`, as `_differences` knows them
        self._open: OrderedDict[int, BatchFile] = OrderedDict()

    def look(self) -> None:
        """Find the files that are here, and remove unfinished ones. Raises OSError."""
        try:
            listing = self.directory.list()
        except FileNotFoundError:
            return  # nothing was ever archived
        if listing.archived:  # a killed process may have left names in the cache only; peers rely on them
            self.directory.sync()
        self._here |= listing.archived
        self._unlink(listing.leftovers)

    def remove_unfinished(self, mark: str) -> None:
        """Remove unfinished files with a mark, in any thread. Raises OSError."""
        self._unlink(name for name in self.directory.list().leftovers if mark in name)

    def _unlink(self, names: Iterable[str]) -> None:
        for name in names:
            self.directory.files.unlink(self.directory.path / name)

    # Reading

    def end(self, topic_id: int, partition: int) -> int:
        """Return the offset from which on a partition is read from the log. Raises NotHere, Damaged."""
        topic = self.topics.get(topic_id)
        return self._end_in(topic.files[-1], topic_id, partition) if topic is not None and topic.files else 0

    def rows(
        self, topic_id: int, partition: int, offset: int, max_bytes: int, max_rows: int
    ) -> list[tuple[BatchFile, BatchRow]]:
        """Return batches from the one that holds `offset` on, or the first after it; none if there is none.

        `max_bytes` limits the bodies together, but at least one batch is returned. Raises NotHere, Damaged.
        """
        files = self.topics[topic_id].files
        first = self._number_at(topic_id, partition, offset)
        for file in map(self.open, files[first:]):
            begins = file.view.first_offset(topic_id, partition) or 0
            rows = file.view.rows(topic_id, partition, max(offset, begins), max_bytes, max_rows)
            if rows:
                return [(file, row) for row in rows]
        return []

    def share(self, topic_id: int, partition: int, offset: int) -> tuple[int, int]:
        """Return the size of a partition's bodies in the file with `offset`, and the offset behind them."""
        files = self.topics[topic_id].files
        view = self.open(files[self._number_at(topic_id, partition, offset)]).view
        return view.body_bytes(topic_id, partition), view.next_offset(topic_id, partition) or 0

    def row_at_time(self, topic_id: int, partition: int, append_time_ms: int) -> BatchRow | None:
        """Return the first archived batch that was appended at that time or later."""
        topic = self.topics.get(topic_id)
        for file in map(self.open, topic.files if topic is not None else ()):
            if file.view.last_append_time_ms >= append_time_ms:
                row = file.view.row_at_time(topic_id, partition, append_time_ms)
                if row is not None:
                    return row
        return None

    def open(self, sum_: int) -> BatchFile:
        """Open a file, or return it if it is open. Raises NotHere, Damaged."""
        file = self._open.get(sum_)
        if file is not None:
            self._open.move_to_end(sum_)
            return file
        path = self.directory.file(sum_, SUFFIX)
        if sum_ not in self._here:
            raise NotHere(f"{path.name} is not here yet")
        self._fences.check(sum_, SUFFIX)
        try:
            with opening_to_read(path.name):
                file = BatchFile.of_archive(self.directory.files, path, self._fences.report)
        except FileNotFoundError as error:
            damage = Damaged(path.name, 0, None, "the file is missing")
            self._fences.report(damage)
            raise damage from error
        except Damaged as damage:
            self._fences.report(damage)
            raise
        self._open[sum_] = file
        while len(self._open) > self.directory.files.cache_limit(OPEN_FILES):
            self._open.popitem(last=False)
        return file

    def _number_at(self, topic_id: int, partition: int, offset: int) -> int:
        """Return the number of the first file that reaches beyond `offset`. Raises NotHere, Damaged."""
        files = self.topics[topic_id].files
        with suppress(Damaged):
            return bisect_right(files, offset, key=lambda file: self._end_in(file, topic_id, partition))
        first = 0  # the intact files tell whether a damaged one matters
        for number, file in enumerate(files):
            with suppress(Damaged):
                view = self.open(file).view
                if (view.next_offset(topic_id, partition) or 0) > offset:
                    return number if (view.first_offset(topic_id, partition) or 0) <= offset else first
                first = number + 1
        return first

    def _end_in(self, file: int, topic_id: int, partition: int) -> int:
        return self.open(file).view.next_offset(topic_id, partition) or 0

    # Files

    @property
    def here(self) -> Set[int]:
        """The files that are here."""
        return self._here

    @property
    def differences(self) -> Differences:
        """Files that are lacking here, or of no use. It looks at all files only after a change."""
        found = self._differences
        if found is None or self._compared != self.topics:
            listed = {file for topic in self.topics.values() for file in topic.all_files}
            named_index = max((topic.raft_index for topic in self.topics.values()), default=0)
            found = self._differences = Differences(listed - self._here, self._here - listed, named_index)
            self._compared = dict(self.topics)
        return found

    @property
    def lacks_any(self) -> bool:
        """Has a file that all nodes have agreed upon not arrived here yet?"""
        return bool(self.differences.lacking)

    def prepare(self) -> None:
        """Make the directory, if there is none. Raises OSError."""
        self.directory.files.make_directory(self.directory.path)

    def take_in(self, condensed: Condensed) -> None:
        """Give new files their names; the directory is still to be synced. Raises OSError."""
        name_files(self.directory, condensed.names, condensed.files)
        for file in condensed.files:
            self.found(file)

    def take_in_all(self, orders: Sequence[CondenseOrder], outcomes: Sequence[Outcome]) -> None:
        """Take in the files of the topics whose orders have all succeeded. Raises OSError."""
        pairs = list(zip(orders, outcomes, strict=True))
        failed = {order.topic_id for order, outcome in pairs if not isinstance(outcome, Condensed)}
        for order, outcome in pairs:
            if isinstance(outcome, Condensed) and order.topic_id not in failed:
                self.take_in(outcome)

    def found(self, sum_: int) -> None:
        """A file has got its name."""
        self._here.add(sum_)
        self._differences = None
        self.missing -= {archive_file(sum_)}

    def forget(self, sums: Iterable[int]) -> None:
        """These files are about to be removed."""
        self._differences = None
        for each in sums:
            self._here.remove(each)
            self._open.pop(each, None)
            self._fences.forget(each)

    def remove(self, sums: Iterable[int]) -> None:
        """Remove files that were forgotten, in any thread. Raises SyncFailed."""
        try:
            for each in sums:
                self.directory.unlink_if_there(each, SUFFIX)
            self.directory.sync()
        except OSError as error:
            raise SyncFailed(f"removing archive files: {error}") from error

    # Checks and copies, as Log has them for the files of segments

    def has_file(self, file: SealedFile) -> bool:
        """Whether there should be such a file."""
        return file.base in self._here

    def begin_check(self, file: SealedFile, copy: File | None = None) -> FileCheck:
        """Return the check of a file, or of a copy that is to take its place. Raises Damaged."""
        path = self.directory.file(file.base, SUFFIX)
        try:
            with opening_to_read(file.name):
                source = Source(copy or self.directory.files.open(path, writable=False), file.name)
        except FileNotFoundError as error:
            raise Damaged(file.name, 0, None, "the file is missing") from error
        return FileCheck(source, _check_sum(source, file.base))

    def begin_copy(self, file: SealedFile) -> Copy:
        """Return an empty copy. Raises NoSpace or SyncFailed."""
        try:
            self.prepare()
        except OSError as error:
            kind = NoSpace if error.errno in NO_SPACE_ERRORS else SyncFailed
            raise kind(f"{file.name}: {error}") from error
        return Copy(self.directory, file)

    def install_copy(self, copy: Copy, _checked: object = None) -> None:
        """Give a copy that is checked and synced its name. Raises NoSpace or SyncFailed."""
        try:
            copy.rename()
        except OSError as error:
            kind = NoSpace if error.errno in NO_SPACE_ERRORS else SyncFailed
            raise kind(f"{copy.file.name}: {error}") from error
        self.lift_fence(copy.file)
        self.found(copy.file.base)

    def lift_fence(self, file: SealedFile) -> None:
        """The file has passed a check from end to end: open it again for the next reader."""
        self._open.pop(file.base, None)
        self._fences.lift(file)


def no_archive() -> Archive:
    """Return an archive without files, for views that no one reads."""
    nowhere = SegmentDirectory(OsFiles(), Path())
    return Archive(nowhere, Fences([], lambda _: False))


def _check_sum(source: Source, expected: int) -> Steps:
    """Compare a file with its name. Raises Damaged."""
    sum_, position = new_archive_sum(), 0
    while data := source.read(position, PIECE_BYTES):
        sum_.update(data)
        position += len(data)
        yield len(data)
    actual = int.from_bytes(sum_.digest(), "little")
    source.require(actual == expected, 0, f"sum: expected {expected}, got {actual}")
