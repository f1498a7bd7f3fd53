"""Decides what tiered storage archives, uploads and downloads next. A part of the planner.

Records beyond a topic's local retention move from the log to archive files, as other records do. The leader
uploads them in the same step, so that only their stubs are copied to the other nodes. Files that were written
while the store was down, or that were too small, are uploaded later.

A remote file is downloaded only to be rewritten: the result is a
local file, which is uploaded in turn unless tiering was turned off.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from quorumlog.node.cleaner import layout
from quorumlog.node.cleaner.facts import Facts, TopicFacts
from quorumlog.node.cleaner.plan import Piece, Rewrite

STEP_BYTES: Final = 256 << 20  # per round; it bounds the extra disk space, and holds the largest file
BEHIND_BYTES: Final = 96 << 20  # more than a segment of the usual size


def uploads(facts: Facts, is_free: Callable[[TopicFacts], bool]) -> list[Rewrite]:
    """Return the next round of uploads, starting with the topic that has the largest backlog."""
    due = [topic for topic in facts.topics.values() if topic.window.due_files and is_free(topic)]
    rewrites, left_bytes = [], 0 if facts.is_store_resting else STEP_BYTES
    for topic in sorted(due, key=lambda each: -each.window.due_file_bytes):
        files = []
        for file in layout.uploadable(topic, facts.files):
            if left_bytes > 0:
                files.append(file)
                left_bytes -= file.size
        if files:
            rewrites.append(
                Rewrite(topic, layout.uploaded(topic, files), upload_bytes=sum(x.size for x in files))
            )
    return rewrites


def with_upload(facts: Facts, move: Rewrite, logged: layout.LoggedRecords | None) -> Rewrite:
    """Make a move upload its result, if all of that is due."""
    topic, parts = move.topic, move.layout.parts
    if logged is None or facts.is_store_resting or topic.is_unclean or topic.archived.before:
        return move
    *others, tail = parts
    if not (isinstance(tail, Piece) and tail.takes_log and logged.next_base <= topic.window.due_base):
        return move
    if (size := logged.size + sum(file.size for file in tail.files)) < topic.window.object_bytes:
        return move
    uploading = move.layout._replace(parts=[*others, tail._replace(uploads=True)])
    return move._replace(layout=uploading, upload_bytes=size)


def is_catching_up(facts: Facts, rewrites: Iterable[Rewrite]) -> bool:
    """Return whether uploads have fallen behind the writes: a round is large, or the disk is nearly full."""
    least_bytes = BEHIND_BYTES if facts.free_bytes - facts.reserve_bytes >= STEP_BYTES else 1
    return sum(each.upload_bytes for each in rewrites) >= least_bytes


def due_base(facts: Facts) -> int:
    """Return the Raft index before which segments are worth archiving, so that a topic can upload; or 0."""
    windows = (topic.window for topic in facts.topics.values())
    return max((each.due_base for each in windows if each.due_log_bytes >= each.object_bytes), default=0)


def download_bytes(facts: Facts, topic: TopicFacts, left_bytes: int) -> int:
    """Return how much of a topic's remote files a round may rewrite, given that it has `left_bytes`."""
    if not _may_download(facts, topic):
        return 0
    if topic.settings.is_tiered or topic.is_unclean:
        return left_bytes
    # These files stay, so a whole round of them must leave the reserve alone, or writes would be refused.
    return min(left_bytes, facts.free_bytes - facts.reserve_bytes - STEP_BYTES)


def lacks_space(facts: Facts, topic: TopicFacts) -> bool:
    """Return whether the free disk space is why none of a topic's remote files is downloaded."""
    return _may_download(facts, topic) and facts.free_bytes - facts.reserve_bytes < 2 * STEP_BYTES


def _may_download(facts: Facts, topic: TopicFacts) -> bool:
    """Return whether the store works, and uploads keep up with the files that were rewritten."""
    if facts.is_store_resting or not topic.archived.remote:
        return False
    return sum(file.size for file in layout.uploadable(topic, facts.files)) < STEP_BYTES
