"""Records which archive file holds which offsets of each partition.

An offset belongs to the first of a topic's files whose end for that partition exceeds it.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import NamedTuple

from quorumlog.storage.catalogue.archived_topic import ArchivedTopic
from quorumlog.storage.catalogue.batch_file import BatchFile
from quorumlog.storage.catalogue.extents import STEP_EXTENTS, STEP_FILES, Extents
from quorumlog.storage.disk.loader import Loader
from quorumlog.storage.errors import Corrupt, NotReplicated, Unreadable
from quorumlog.storage.format.offset_index import NO_TIMESTAMP
from quorumlog.storage.format.remote_file import RemoteFile


class FileSummary(NamedTuple):
    """Summarizes what an archive file holds. Each array has one item per partition."""

    first_append_time_ms: int  # 0: the file has no records
    last_append_time_ms: int
    next_base: int
    ends: array[int]
    sizes: array[int]
    largest_ms: array[int]
    planned_after: int  # it reflects the redactions and key rotations up to this Raft index
    remote: RemoteFile | None = None  # set if the file is in the object store


class TopicFiles:
    """A topic's archive files at one point in time."""

    def __init__(self, archived: ArchivedTopic, summaries: Mapping[int, FileSummary], loader: Loader) -> None:
        self.archived = archived
        self.summaries = summaries  # of the readable files, including those of the undo
        self.holes = [file for file in archived.files if file not in summaries]
        self.is_partial = not summaries.keys() >= set(archived.all_files)
        self._loader = loader
        self._partitions: dict[int, tuple[Extents, int]] = {}

    def partition(self, number: int) -> tuple[Extents, int]:
        """Return a partition's offset range in each archive file, and its total bytes. Raises CacheMiss."""
        if number not in self._partitions:
            build = partial(self._build, number)
            is_small = len(self.summaries) <= STEP_FILES
            self._partitions[number] = build() if is_small else self._loader.load((self, number), build)
        return self._partitions[number]

    def _build(self, number: int) -> tuple[Extents, int]:
        extents, end = Extents(), 0
        for file in self.archived.files:
            summary = self.summaries.get(file)
            if summary is not None and number < len(summary.ends) and summary.ends[number] > end:
                end = summary.ends[number]
                extents.append(file, end, summary.sizes[number], summary.largest_ms[number])
        summaries = self.summaries.values()
        return extents, sum(each.sizes[number] for each in summaries if number < len(each.sizes))


class ArchiveCatalogue:
    """Caches what each archive file holds, and each topic's offset ranges until its files change."""

    def __init__(
        self,
        summarize: Callable[[int], FileSummary],
        is_usable: Callable[[int], bool],
        loader: Loader,
    ) -> None:
        """Create an empty cache of the offset ranges in each archive file.

        `summarize` reads a file's summary, and must quarantine the file if it is corrupt.
        `is_usable` tells whether a file is on this node and not quarantined.
        """
        self._summarize = summarize
        self._is_usable = is_usable
        self._loader = loader
        self._summaries: dict[int, FileSummary] = {}
        self._topics: dict[int, TopicFiles] = {}
        self._failures = 0  # part of a step's key: a file that was repaired since is read again

    def topic(self, topic_id: int, archived: ArchivedTopic) -> TopicFiles:
        """Return a topic's files. Raises CacheMiss, Unreadable."""
        known = self._topics.get(topic_id)
        if known is None or known.archived is not archived:
            files = archived.all_files
            while step := self._next_step(files):
                read = self._loader.load(("archive", step, self._failures), partial(self._read, step))
                self._summaries.update({file: each for file, each in read.items() if self._is_usable(file)})
                self._failures += not read
            summaries = {file: self._summaries[file] for file in files if file in self._summaries}
            known = self._topics[topic_id] = TopicFiles(archived, summaries, self._loader)
        return known

    def found(self, file: int) -> None:
        """Register a file that has arrived or was repaired, so that lookups can use it."""
        if file not in self._summaries:
            self._keep(lambda each: not each.is_partial)

    def forget(self, files: Sequence[int]) -> None:
        """Drop the cached entries of files that are being deleted."""
        for file in files:
            self._summaries.pop(file, None)
        gone = set(files)
        self._keep(lambda each: bool(each.summaries) and each.summaries.keys().isdisjoint(gone))

    def _keep(self, is_kept: Callable[[TopicFiles], bool]) -> None:
        self._topics = {topic_id: each for topic_id, each in self._topics.items() if is_kept(each)}

    def _next_step(self, files: Sequence[int]) -> tuple[int, ...]:
        unknown = (file for file in files if file not in self._summaries and self._is_usable(file))
        return tuple(islice(unknown, STEP_FILES))

    def _read(self, files: Sequence[int]) -> dict[int, FileSummary]:
        summaries, count = {}, 0
        for file in files:
            try:
                summaries[file] = summary = self._summarize(file)
            except Unreadable:
                raise
            except (Corrupt, NotReplicated):
                continue
            if (count := count + len(summary.ends)) >= STEP_EXTENTS:
                break
        return summaries


def summary_of(file: BatchFile) -> FileSummary:
    """Summarize a local archive file. Raises Corrupt."""
    offset_index = file.offset_index
    ends = array("Q", [end for _, end in offset_index.partitions()])
    sizes, largest = array("I", [0]) * len(ends), array("q", [NO_TIMESTAMP]) * len(ends)
    for (_, partition), _, size, largest_ms in offset_index.extents():
        sizes[partition], largest[partition] = size, largest_ms
    times = offset_index.first_append_time_ms, offset_index.last_append_time_ms
    return FileSummary(*times, offset_index.next_base, ends, sizes, largest, planned_after=file.origin[1])
