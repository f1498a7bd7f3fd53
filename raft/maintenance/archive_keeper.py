"""Deletes the archive files that the log no longer refers to, and has the Repairer fetch missing ones.

A new archive file is *unpublished* until a log entry adds it to its topic's file list. It must be kept until
that list next changes, because such an entry may still arrive. Nodes report their unpublished files to the
leader. If the files come from an abandoned rewrite, the leader proposes a new version of the list, after
which they can be deleted.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Sequence
from typing import Final

from quorumlog.proto.peer_pb2 import FilesHeld, HoldFiles, PeerMessage
from quorumlog.raft.base.errors import fail
from quorumlog.raft.context import ReplicaContext
from quorumlog.storage.archive.archive import archive_file

logger = logging.getLogger(__name__)

POLL_S: Final = 1.0
WANTED_S: Final = 30.0  # a leader repeats its request while it needs the files
_READ_FILES: Final = 256  # in one job of the worker, which also seals segments


class ArchiveKeeper:
    """Once a second, compares this node's archive files with those that the log refers to."""

    def __init__(self, context: ReplicaContext) -> None:
        self._archive = context.log.archive
        self._log = context.log
        self._engine = context.engine
        self._raft_log = context.raft_log
        self._durability = context.durability
        self._replay_end = context.log.last_index
        self._machine = context.machine
        self._network = context.host.network
        self._worker = context.host.seal_worker
        self._clock = context.host.clock
        self._wake = context.wake
        self._offered: dict[int, float] = {}  # files that a leader wants to name: until when they are fetched
        self._useless_since: dict[int, int] = {}  # by file: the entry that was applied then
        self._is_removing = self._is_reading = False
        self._poll_at = 0.0
        self._sessions = context.peers.sessions
        self._unpublished: dict[int, int] = {}  # at any node, by topic id: the entry that the files replace

    def deadline(self) -> float:
        """Return when to check next for missing and obsolete archive files."""
        return self._poll_at

    def tick(self, now: float) -> None:
        """Request missing archive files, delete obsolete ones, and tell the leader of unused new ones."""
        self._poll_at = now + POLL_S
        archive = self._archive
        lacking, unlisted, named_index = archive.differences
        if not (named_index or archive.local_files or self._offered):
            return  # most logs
        self._offered = {file: until for file, until in self._offered.items() if until > now}
        if lacking or self._offered or archive.missing:
            offered = {file for file in self._offered if file not in archive.local_files}
            archive.missing = set(map(archive_file, lacking | offered))
        if not self._is_removing:
            self._remove(self._useless(unlisted))
            self._report(file for file in unlisted if file not in self._useless_since)
        self._read_origins(archive.differences.unlisted)
        # Under the policy `os` an idle log would never be synced, and redacted records would stay on disk.
        self._durability.wanted_index = max((named_index, *self._useless_since.values()))

    def on_hold(self, peer_id: str, message: HoldFiles) -> None:
        """Tell the leader which of the archive files in `message` this node has, and fetch the others."""
        self._offered = dict.fromkeys(message.files, self._clock() + WANTED_S)
        self._poll_at = self._clock()
        self._wake()
        held = FilesHeld(files=[file for file in message.files if file in self._archive.local_files])
        self._network.send(peer_id, PeerMessage(term=self._engine.term, files_held=held))

    def on_held(self, message: FilesHeld) -> None:
        """Record the topics for which a peer has new archive files that no log entry refers to yet."""
        for topic_id, replaces in zip(message.unpublished_topics, message.unpublished_replaces, strict=False):
            self._unpublished[topic_id] = max(replaces, self._unpublished.get(topic_id, 0))

    def take_unpublished(self) -> dict[int, int]:
        """Return, then forget, the topics with archive files that were written but never put into use.

        Each topic id maps to the Raft index of the list of archive files that the new files were to replace.
        """
        taken, self._unpublished = self._unpublished, {}
        return taken

    def _report(self, files: Iterable[int]) -> None:
        known = self._archive.origins
        origins = {known[file] for file in files if file in known and file not in self._offered}
        if not origins:
            return
        topics, replaces = zip(*sorted(origins), strict=True)
        report = FilesHeld(unpublished_topics=topics, unpublished_replaces=replaces)
        if self._engine.is_leader:
            self.on_held(report)
        elif (leader_id := self._engine.leader_id) is not None and leader_id in self._sessions:
            self._network.send(leader_id, PeerMessage(term=self._engine.term, files_held=report))

    def _useless(self, unlisted: Iterable[int]) -> Sequence[int]:
        """Return the archive files that can be deleted: the fsynced log shows that no topic can use them."""
        applied = self._raft_log.applied_index
        useless = [file for file in unlisted if file not in self._offered and not self._may_be_named(file)]
        self._useless_since = {file: self._useless_since.get(file, applied) for file in useless}
        return [file for file, index in self._useless_since.items() if index <= self._log.durable_index]

    def _may_be_named(self, file: int) -> bool:
        if archive_file(file) in self._log.quarantined:
            # If it was replaced, no peer can repair it. If a new entry names it, it is fetched again.
            return self._raft_log.applied_index < min(self._replay_end, self._log.last_index)
        origin = self._archive.origins.get(file)
        return origin is None or self._machine.may_archive(origin)

    def _read_origins(self, unlisted: Iterable[int]) -> None:
        archive, quarantined = self._archive, self._log.quarantined
        unknown = [
            file for file in unlisted if file not in archive.origins and archive_file(file) not in quarantined
        ]
        if unknown and not self._is_reading:
            self._is_reading = True
            self._worker.submit(lambda: archive.read_origins(unknown[:_READ_FILES]), self._origins_read)

    def _origins_read(self, error: BaseException | None) -> None:
        self._is_reading = False
        if error is not None:
            fail(error)

    def _remove(self, files: Sequence[int]) -> None:
        if files:
            logger.info("deleting %d obsolete archive file(s)", len(files))
            self._is_removing = True
            self._archive.forget(files)
            self._worker.submit(lambda: self._archive.remove(files), self._removed)

    def _removed(self, error: BaseException | None) -> None:
        self._is_removing = False
        if error is not None:
            fail(error)
