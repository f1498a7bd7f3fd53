"""Decides what tiered storage archives, uploads and downloads next. A part of the planner.

Records beyond a topic's local retention move from the log to archive files, as other records do. The files
are then uploaded, and replaced by stubs. A remote file is downloaded only to be rewritten: the result is a
local file, which is uploaded in turn unless tiering was turned off.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorumlog.node.cleaner import layout
from quorumlog.node.cleaner.facts import Facts, TopicFacts
from quorumlog.node.cleaner.plan import Rewrite

STEP_BYTES: Final = 256 << 20  # per round; it bounds the extra disk space, and holds the largest file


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
            rewrites.append(Rewrite(topic, layout.uploaded(topic, files)))
    return rewrites


def due_base(facts: Facts) -> int:
    """Return the Raft index before which segments are worth archiving, so that a topic can upload; or 0."""
    windows = (topic.window for topic in facts.topics.values())
    return max((each.due_base for each in windows if each.due_log_bytes >= each.object_bytes), default=0)


def download_bytes(facts: Facts, topic: TopicFacts, left_bytes: int) -> int:
    """Return how much of a topic's remote files a round may rewrite. Uploads must keep up with that."""
    if facts.is_store_resting or not topic.archived.remote:
        return 0
    return 0 if sum(file.size for file in layout.uploadable(topic, facts.files)) >= STEP_BYTES else left_bytes
