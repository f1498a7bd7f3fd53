"""Derives a manifest's content from the state. It does no I/O, and runs in any thread.

The content is all of a manifest but its stamp: the entry, term, serial and time at which it was written. A
manifest is due when its content differs from the published one, so no field needs a rule of its own.

The state forgets an object when it releases it, but the bucket has it for days. The content therefore takes
over two things from its predecessor: the descriptions of deleted topics, and which objects were published.
"""

from __future__ import annotations

from collections.abc import Iterator, Set

from quorumlog.proto.entry_pb2 import BucketManifest, StateSnapshot
from quorumlog.storage.tiering.manifest import TOPIC_FIELDS, copy_topics, restorable_stubs, topics_of


def content_of(
    head: BucketManifest, state: StateSnapshot, tiered: Set[int], previous: BucketManifest
) -> BucketManifest:
    """Add a state to `head`, which has the ownership and the releases. `tiered` topics use the bucket."""
    content = BucketManifest()
    content.CopyFrom(head)
    content.state.CopyFrom(state)
    for name in ("raft_index", "time_ms", "redactions", *TOPIC_FIELDS):
        content.state.ClearField(name)
    copy_topics(state, content.state, tiered)

    stored = {*tiered, *head.releases.topic_ids}
    if head.foreign:  # those manifests may list objects of any topic
        stored.update(each.topic_id for each in state.redactions)
    content.state.redactions.extend(each for each in state.redactions if each.topic_id in stored)

    deleted = stored - {each.topic_id for each in state.topics}
    content.former.SetInParent()
    copy_topics(state, content.former, stored - tiered)
    copy_topics(previous.former, content.former, deleted)
    copy_topics(previous.state, content.former, deleted)
    for name in TOPIC_FIELDS:
        getattr(content.former, name).sort(key=lambda each: each.topic_id)

    published = restorable_stubs(previous)
    filterable = set(_filterable_topics(previous, content))
    for stub, topic_id in zip(head.releases.stubs, head.releases.topic_ids, strict=True):
        if stub in published and topic_id in filterable:
            content.releases.restorable.append(stub)
    return content


def _filterable_topics(previous: BucketManifest, content: BucketManifest) -> Iterator[int]:
    """Yield the topics for which `content` still identifies the records to omit from older objects."""
    old_topics = topics_of(previous)
    forgetful = {topic_id for topic_id, _, _ in _transactions(previous) - _transactions(content)}
    for topic_id, topic in topics_of(content).items():
        old = old_topics.get(topic_id)
        if old is None:
            continue
        # The redaction of a key does not name the values that a compaction has removed.
        was_compacted = topic.compacted_at != old.compacted_at
        # The state forgets an aborted transaction once the topic's current files lack it.
        was_purged = topic.thinned_at != old.thinned_at and topic_id in forgetful
        if not (was_compacted or was_purged):
            yield topic_id


def _transactions(manifest: BucketManifest) -> set[tuple[int, int, int]]:
    """Return the topic id, partition and first offset of each open or aborted transaction."""
    found: set[tuple[int, int, int]] = set()
    for own in (*manifest.state.partition_transactions, *manifest.former.partition_transactions):
        found.update((own.topic_id, own.partition, each.offset) for each in own.open)
        found.update((own.topic_id, own.partition, each.first) for each in own.aborted)
    return found
