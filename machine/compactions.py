"""Compactions: notes when each topic was last compacted, for backups.

A running backup may lack a record that was redacted meanwhile, but none that was compacted away in favour of
a record that it does not have. `thinned_at` moves with both.
"""

from __future__ import annotations

from quorumlog.machine.archive.redactions import Redactions
from quorumlog.machine.context import Context
from quorumlog.machine.feature_level import FeatureLevel
from quorumlog.machine.part import Part, Parts
from quorumlog.machine.topics import Topics


class Compactions(Part):
    """See the module. In doubt, a change counts as a compaction."""

    def __init__(self, parts: Parts) -> None:
        self._topics = parts[Topics]
        self._redactions = parts[Redactions]
        self._level = parts[FeatureLevel]

    def thin_topic(self, topic_id: int, context: Context) -> None:
        """See Part."""
        topic, hidden = self._topics.with_id(topic_id), self._redactions.topics.get(topic_id)
        assert topic is not None, f"topic {topic_id} is being thinned"
        is_redaction = (
            hidden is not None
            and not hidden.changes_key  # which moves its index too
            and topic.thinned_at < hidden.raft_index == context.raft_index
        )
        if self._level.level >= 3 and topic.settings.is_compacted and not is_redaction:
            topic.compacted_at = context.raft_index
