"""python -m quorumlog.node.verify DIRECTORY: check the data directory of a stopped node.

The check is read-only. It covers the directory's identity, the term and vote, the manifest, every frame of
the sealed segments and the checksum chain between them, the durable part of the last segment, every entry
index, and the checksum of every archive file. It also replays the log from the oldest snapshot, and compares
the result with every offset index and snapshot.

Exit codes: 0 no corruption, 1 corruption found or the check is impossible, 2 usage error.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import sys
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, field
from itertools import pairwise
from pathlib import Path

from google.protobuf.message import DecodeError

from quorumlog.node.config.data_directory import ADOPTED, NEW, UNSAID, DirectoryRefused, identity_of
from quorumlog.node.config.node_config import CLUSTER_ID_BYTES
from quorumlog.node.machine.feature_level import UnknownEntry
from quorumlog.node.machine.machine import LogMachine
from quorumlog.proto.entry_pb2 import StateSnapshot
from quorumlog.raft.base.errors import CorruptHardState
from quorumlog.raft.hard_state import load
from quorumlog.storage.archive.archive import Archive, archive_file, no_archive
from quorumlog.storage.disk.files import OsFiles, read_file
from quorumlog.storage.errors import CannotOpen, Corrupt
from quorumlog.storage.format import FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES
from quorumlog.storage.format.frame import BadFrame, Frame, parse_frame, parse_header
from quorumlog.storage.format.manifest import NAME as MANIFEST_NAME
from quorumlog.storage.format.manifest import NO_DIRECTORY, LogIdentity, Manifest
from quorumlog.storage.format.offset_index import as_of_first_release
from quorumlog.storage.format.segment_header import SegmentHeader
from quorumlog.storage.format.snapshot import decode_snapshot, encode_snapshot
from quorumlog.storage.format.watermark import ReadSlots
from quorumlog.storage.lifecycle.opening import LOCK_NAME
from quorumlog.storage.lifecycle.quarantine import Quarantine
from quorumlog.storage.lifecycle.scan import Window, count_nonzero_tail, scan
from quorumlog.storage.lifecycle.segment_directory import Listing, SegmentDirectory
from quorumlog.storage.mapped_index import MappedIndex
from quorumlog.storage.offset_index_set import OffsetIndexSet
from quorumlog.storage.repair.check import (
    LogCheck,
    Neighbours,
    Source,
    Steps,
    check_index,
    check_offset_index,
    check_snapshot,
)
from quorumlog.storage.segment import file_name

FAILED = 1


@dataclass(frozen=True, slots=True)
class Finding:
    """One corruption found in a data directory: its file, byte position, log entry and reason."""

    file: str
    position: int
    entry: int | None
    reason: str


@dataclass(slots=True)
class Report:
    """What was checked, and the corruption that was found."""

    directory: str
    node: str = ""
    cluster: str = ""
    term: int = 0
    first_index: int = 0
    last_index: int = 0
    segments: int = 0
    bytes: int = 0
    views_replayed: int = 0  # compared with a replay, byte for byte
    states_replayed: int = 0
    archive_files: int = 0
    findings: list[Finding] = field(default_factory=list)  # corruption
    notes: list[str] = field(default_factory=list)  # normal after a crash, or repaired at the next start

    def add_finding(self, error: Corrupt) -> None:
        self.findings.append(Finding(error.file, error.position, error.entry, error.reason))


class CannotVerify(Exception):
    """The directory cannot be checked at all."""


class _NoOffsetIndexes:
    """A stub store that has no offset index files. Verification uses it when it replays the log."""

    bases = ()
    archive = no_archive()

    def open_offset_index(self, base: int) -> MappedIndex:
        raise AssertionError("replaying the log for verification must not read offset indexes")


class Verifier:
    """Verifies one data directory."""

    def __init__(self, path: Path) -> None:
        self.report = Report(str(path))
        self._path = path
        self._files = OsFiles()
        self._directory = SegmentDirectory(self._files, path / "group-0" / "log")

    def run(self) -> Report:
        """Verify all files of the data directory, and return the report. Raises CannotVerify."""
        report = self.report
        try:
            found = identity_of(self._path)
        except (DirectoryRefused, OSError) as error:
            raise CannotVerify(str(error)) from error
        report.node, report.cluster = found.node, found.cluster
        cluster_id = hashlib.blake2b(report.cluster.encode(), digest_size=CLUSTER_ID_BYTES).digest()
        group = self._path / "group-0"
        if not (group / LOCK_NAME).exists():
            raise CannotVerify(f"{group}: no log found")
        lock = self._files.lock(group / LOCK_NAME)
        if lock is None:
            raise CannotVerify(
                f"{group}: in use by a running node; omit the directory to verify the running cluster"
            )
        try:
            self._check(
                group,
                LogIdentity(cluster_id, 0, NO_DIRECTORY if found.files == ADOPTED else found.directory_id),
                is_new=found.files in (NEW, UNSAID),
            )
        except CannotOpen as error:
            raise CannotVerify(str(error)) from error
        finally:
            lock.release()
        return report

    def _check(self, group: Path, identity: LogIdentity, *, is_new: bool) -> None:
        listing = self._directory.list()
        self._check_hard_state(group, identity, is_new=is_new and not listing.logs)
        try:
            data = read_file(self._files, group / MANIFEST_NAME)
            if data is None:
                raise Corrupt(MANIFEST_NAME, 0, None, "the file is missing")
            manifest = Manifest.decode(data, identity)
        except Corrupt as corruption:
            self.report.add_finding(corruption)
            return
        if manifest.is_installing:
            raise CannotVerify(
                f"{group}: a snapshot installation is unfinished; start the node to complete it"
            )
        bases = sorted(base for base in listing.logs if base >= manifest.first_base)
        if not bases or bases[0] != manifest.first_base:
            name = file_name(manifest.first_base, "log")
            self.report.add_finding(
                Corrupt(name, 0, manifest.first_base, "the log's first segment is missing")
            )
            return
        self.report.first_index, self.report.segments = bases[0], len(bases)
        self.report.bytes = sum(listing.logs[base] for base in bases)
        self.report.notes.extend(
            f"{name}: incomplete; the next start removes it" for name in listing.leftovers
        )
        headers = {base: self._header(base, identity) for base in bases}
        intact = set()
        for base, after in pairwise(bases):
            neighbours = self._neighbours(base, after, headers, manifest)
            if neighbours is not None and self._check_sealed(neighbours, identity, listing):
                intact.add(base)
        self._check_last(bases[-1], headers[bases[-1]])
        for base in sorted(listing.snapshots & set(bases)):
            self._passes(check_snapshot(self._source(base, "state"), base))
        for base, after in pairwise(bases):
            if base in listing.offset_indexes:
                self._passes(check_offset_index(self._source(base, "view"), base, after))
        replay = _Replay(self.report, self._directory, bases, intact)
        replay.run()
        self._check_archive(SegmentDirectory(self._files, group / "archive"), replay.archived())

    def _check_archive(self, directory: SegmentDirectory, listed: set[int]) -> None:
        """Check all archive files, and that those which the log refers to exist."""
        here = directory.list().archived if self._files.exists(directory.path) else set()
        self.report.archive_files = len(here)
        archive = Archive(directory, Quarantine([], lambda _: True))
        for file in sorted(here | listed):
            try:
                check = archive.begin_check(archive_file(file))
                check.step(check.size + 1)
            except Corrupt as corruption:
                self.report.add_finding(corruption)

    def _check_hard_state(self, group: Path, identity: LogIdentity, *, is_new: bool) -> None:
        try:
            saved = load(self._files, group / "term", identity.directory_id, is_new=is_new)
            self.report.term = saved.term if saved is not None else 0
            if saved is not None and saved.forgotten:
                raise CorruptHardState(
                    "the node has lost log entries or votes that it acknowledged to its peers"
                )
        except CorruptHardState as error:
            self.report.add_finding(Corrupt("term", 0, None, str(error)))

    def _header(self, base: int, identity: LogIdentity) -> SegmentHeader | None:
        name = file_name(base, "log")
        try:
            page = self._source(base, "log").read(0, SEGMENT_HEADER_BYTES)
            return SegmentHeader.decode(page, identity, base, name)
        except Corrupt as corruption:
            self.report.add_finding(corruption)
            return None

    def _neighbours(
        self, base: int, after: int, headers: dict[int, SegmentHeader | None], manifest: Manifest
    ) -> Neighbours | None:
        """Return the Raft terms and checksums expected at a segment's start and end, or None if unknown."""
        own, following = headers[base], headers[after]
        if following is not None and following.previous_base != base:
            missing = following.previous_base
            reason = f"the file is missing: segment {after} refers to it as its predecessor"
            self.report.add_finding(Corrupt(file_name(missing, "log"), 0, missing, reason))
            return None
        if own is None:
            return None
        end, ordinal = None, None
        if following is not None:
            end, ordinal = (following.previous_term, following.previous_chain), following.ordinal - 1
        is_first = base == manifest.first_base
        previous = (manifest.previous_term, manifest.previous_chain) if is_first else None
        return Neighbours(base, after, end, ordinal, previous)

    def _check_sealed(self, neighbours: Neighbours, identity: LogIdentity, listing: Listing) -> bool:
        """Check a sealed segment and its index. Return whether the segment is intact."""
        base = neighbours.base
        check = LogCheck(self._source(base, "log"), identity, neighbours)
        if not self._passes(check.steps()):
            return False
        index = file_name(base, "index")
        if base not in listing.indexes:
            self.report.notes.append(f"{index}: missing; it is rebuilt on demand")
        elif not self._passes(check_index(self._source(base, "index"), check), keep=False):
            self.report.notes.append(f"{index}: does not match its segment; it is rebuilt on demand")
        return True

    def _check_last(self, base: int, header: SegmentHeader | None) -> None:
        self.report.last_index = base - 1
        if header is None:
            return
        source = self._source(base, "log")
        size = source.file.size()
        slots = ReadSlots(source.read(0, SEGMENT_HEADER_BYTES), base)
        if slots.bad_count == 2:
            self.report.add_finding(
                Corrupt(source.name, 1024, None, "both fsync positions in the segment header are corrupt")
            )
        if slots.is_followed:
            reason = "the next segment is missing, although this segment's header says that it exists"
            self.report.add_finding(Corrupt(source.name, 1024, None, reason))
        found = scan(source.file, source.name, header, size, synced_end=slots.position)
        for corruption in found.corruptions:
            self.report.add_finding(corruption)
        self.report.last_index = base + len(found.slots) - 1
        torn = 0 if found.corruptions else count_nonzero_tail(source.file, found.end, size)
        if torn:
            self.report.notes.append(
                f"{source.name}: {torn} torn bytes at the end; the next start truncates them"
            )

    def _passes(self, steps: Steps, *, keep: bool = True) -> bool:
        try:
            for _ in steps:
                pass
        except Corrupt as corruption:
            if keep:
                self.report.add_finding(corruption)
            return False
        return True

    def _source(self, base: int, suffix: str) -> Source:
        file = self._files.open(self._directory.file(base, suffix), writable=False)
        return Source(file, file_name(base, suffix))


class _Replay:
    """Rebuilds offset indexes and snapshots from the log, and compares them with the stored ones.

    After a corrupt segment, it resumes at the next snapshot.
    """

    def __init__(
        self, report: Report, directory: SegmentDirectory, bases: list[int], intact: set[int]
    ) -> None:
        self._report = report
        self._directory = directory
        self._bases = bases
        self._whole = intact
        self._machine: LogMachine | None = None

    def run(self) -> None:
        try:
            for base, after in pairwise(self._bases):
                self._machine = self._machine or self._begin(base)
                if self._machine is not None and base in self._whole:
                    self._replay(self._machine, base, after)
                else:
                    self._machine = None
        except UnknownEntry as error:
            self._report.notes.append(f"cannot verify the remaining offset indexes and snapshots: {error}")

    def archived(self) -> set[int]:
        """Return the archive files that must exist after replaying the whole log; none if replay failed."""
        machine, last = self._machine, self._bases[-1]
        if len(self._bases) == 1:
            machine = self._begin(last)
        if machine is None or self._report.findings:
            return set()
        for frame in self._frames(last, self._report.last_index + 1 - last):
            machine.apply(frame)
        return {file for topic in machine.archives.topics.values() for file in topic.all_files}

    def _begin(self, base: int) -> LogMachine | None:
        machine = LogMachine(OffsetIndexSet(_NoOffsetIndexes()))
        if base == 1:
            machine.restore(1, None)
            return machine
        data = self._read(base, "state")
        if data is None:
            return None
        try:
            machine.restore(base, decode_snapshot(data, base, file_name(base, "state")))
        except Corrupt:
            return None  # reported already
        return machine

    def _replay(self, machine: LogMachine, base: int, after: int) -> None:
        for frame in self._frames(base, after - base):
            machine.apply(frame)
        sealable = machine.begin_segment(after)
        assert sealable is not None
        offset_index = self._read(base, "view")
        if offset_index is not None:
            self._report.views_replayed += 1
            replayed = sealable.offset_index.to_bytes(after)
            if offset_index not in (replayed, as_of_first_release(replayed)):
                # The node may have had another snapshot schedule: see _from_first_release.
                sealable.offset_index.is_before_snapshot ^= True
                if offset_index != sealable.offset_index.to_bytes(after):
                    self._compare(base, "view", offset_index, replayed)
        state = self._read(after, "state")
        if state is not None:
            self._report.states_replayed += 1
            # Older builds wrote a snapshot at every segment roll.
            expected = sealable.snapshot() or machine.snapshot()
            inherited = _from_first_release(state, after, expected)
            if inherited is not None:
                machine.sealed(base)
                machine.restore(after, inherited)  # later snapshots usually build on this one
                return
            self._compare(after, "state", state, encode_snapshot(after, expected))
        machine.sealed(base)

    def _compare(self, base: int, suffix: str, found: bytes, expected: bytes) -> None:
        name = file_name(base, suffix)
        if found != expected and all(finding.file != name for finding in self._report.findings):
            position = next(
                (at for at, pair in enumerate(zip(found, expected, strict=False)) if pair[0] != pair[1]),
                min(len(found), len(expected)),
            )
            self._report.add_finding(
                Corrupt(name, position, None, "the file differs from a copy rebuilt by replaying the log")
            )

    def _read(self, base: int, suffix: str) -> bytes | None:
        return read_file(self._directory.files, self._directory.file(base, suffix))

    def _frames(self, base: int, count: int) -> Iterator[Frame]:
        file = self._directory.files.open(self._directory.file(base, "log"), writable=False)
        window = Window(file, file.size())
        position = SEGMENT_HEADER_BYTES
        for _ in range(count):
            data, offset = window.at(position, FRAME_HEADER_BYTES)
            size = parse_header(data, offset).size
            data, offset = window.at(position, size)
            yield parse_frame(data[offset : offset + size])
            position += size


def _from_first_release(file: bytes, base: int, expected: bytes) -> bytes | None:
    """Compare a snapshot file with `expected`, the result of a log replay, allowing for an old format.

    quorumlog's first release did not store some fields, such as the birth id, so they may differ on an
    upgraded node. Those that only schedule snapshots and purges can differ even between snapshots with a
    birth id: a node that joined later keeps its own values, beside a snapshot that it copied from an upgraded
    peer. Return the file's snapshot if only such fields differ, and otherwise None.
    """
    try:
        state = decode_snapshot(file, base, file_name(base, "state"))
        found, replayed = StateSnapshot.FromString(state), StateSnapshot.FromString(expected)
    except (Corrupt, DecodeError):
        return None
    if found == replayed:
        return None
    lacks_birth_id = not (found.birth_id and replayed.birth_id)
    for each in (found, replayed):
        if lacks_birth_id:
            each.birth_id = b""
        each.deleted_before = each.deleted_ms = each.previous_state_bytes = 0
    return state if found == replayed else None


def text_of(report: Report) -> str:
    """Format the report as text."""
    lines = [
        f"{report.directory}: node {report.node} of cluster {report.cluster}, term {report.term}",
        f"entries {report.first_index} to {report.last_index}, {report.segments} segments, {report.bytes} B",
        (
            f"verified by replaying the log: {report.views_replayed} offset indexes, "
            f"{report.states_replayed} snapshots"
        ),
    ]
    if report.archive_files:
        lines.append(f"{report.archive_files} archive files")
    lines += [f"note: {note}" for note in report.notes]
    for finding in report.findings:
        entry = "" if finding.entry is None else f", entry {finding.entry}"
        lines.append(f"DAMAGED: {finding.file}, position {finding.position}{entry}: {finding.reason}")
    lines.append(f"{len(report.findings)} corrupt locations" if report.findings else "no corruption found")
    return "\n".join(lines)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run `quorumlog verify` on a data directory, and return the exit code."""
    parser = argparse.ArgumentParser(
        prog="quorumlog verify", description=(__doc__ or "").split("\n", 1)[1], allow_abbrev=False
    )
    parser.add_argument("directory", type=Path, help="the data directory of a stopped node")
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    options = parser.parse_args(arguments)
    try:
        report = Verifier(options.directory).run()
    except (CannotVerify, OSError, BadFrame) as error:
        print(f"quorumlog verify: {error}", file=sys.stderr)
        return FAILED
    print(json.dumps(asdict(report)) if options.json else text_of(report))
    return FAILED if report.findings else 0


if __name__ == "__main__":
    sys.exit(main())
