"""Finds the topics whose records a restored cluster would delete as soon as it starts."""

from __future__ import annotations

from typing import Final

from quorumlog.backup.checker import check_topics
from quorumlog.backup.index import Backup, BackupError, BackupTopic
from quorumlog.backup.record_files import open_records, read_checked, rows_of
from quorumlog.backup.target import Target
from quorumlog.proto import entry_pb2
from quorumlog.proto.kafka.stored_configs import has_endless_retention

_NAMES_SHOWN: Final = 5


def refuse_expiry(backup: Backup, target: Target, now_ms: int) -> None:
    """Raise BackupError if a record is beyond an age limit that the backup has. Raises OSError too."""
    state = entry_pb2.StateSnapshot.FromString(read_checked(target, backup.state))
    check_topics(backup, state)
    topics = {each.topic_id: each for each in state.topics}
    log_age_ms = {each.limit: each.value for each in state.log_limits}.get(entry_pb2.LOG_RETENTION_AGE_MS, 0)
    names: list[str] = []
    for backed in backup.topics:
        topic = topics[backed.topic_id]
        own = topic.settings
        is_spared = own.cleanup == entry_pb2.CLEANUP_COMPACT or has_endless_retention(own.kafka_configs)
        age_ms = own.retention_ms or (0 if is_spared else log_age_ms)
        if age_ms and _has_record_until(target, backed, topic, now_ms - age_ms):
            names.append(topic.name)
        if len(names) > _NAMES_SHOWN:
            names[-1] = "others"
            break
    if names:
        raise BackupError(
            f"records of {', '.join(names)} are older than their retention, so the restored cluster would "
            "delete them at once. Pass --keep-all to turn the age limits off, or --allow-expiry to keep "
            "the limits"
        )


def _has_record_until(target: Target, backed: BackupTopic, topic: entry_pb2.TopicState, time_ms: int) -> bool:
    """Return whether a record was appended by this time. Read only the files in which a partition begins."""
    unseen = {number for number, each in enumerate(topic.partitions) if each.start_offset < each.next_offset}
    for file, ends in backed.files_with_ends():
        # The files in the bucket of tiered storage do not say where they begin.
        is_known = len(file.starts) == len(ends) == len(topic.partitions)
        if not any(not is_known or file.starts[number] < ends[number] for number in unseen):
            continue
        for number, row in rows_of(open_records(target, file), topic):
            if row.append_time_ms <= time_ms:
                return True
            unseen.discard(number)
    return False
