"""Lists the limits on partitions, groups, users and so on, for metrics, alarms and `quorumlog doctor`."""

from __future__ import annotations

from typing import Final, NamedTuple

from quorumlog.node.machine import access, clock_changes, current_key, settings, topics, transaction_index
from quorumlog.node.machine.archive import archives, redactions
from quorumlog.node.machine.group import groups, job_acks, memberships, offsets
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.producer import kafka_transactions, producers

NEARLY_FULL: Final = 0.8


class Table(NamedTuple):
    """The usage and limit of one resource in the replicated state, such as partitions or groups."""

    name: str
    used: int
    limit: int
    evicts: bool = False  # it drops old entries instead of refusing new ones, so being full is normal

    @property
    def is_nearly_full(self) -> bool:
        """Whether usage is close to a limit at which requests will be refused."""
        return not self.evicts and self.used >= NEARLY_FULL * self.limit


def tables(machine: LogMachine) -> list[Table]:
    """Return the usage and current limit of each bounded resource, such as partitions or groups."""
    usage, writers = machine.groups.usage, machine.producers
    named, evicts = writers.named(), not writers.protects_recent
    max_producers = producers.MAX_PRODUCERS if evicts else producers.MAX_RECENT_PRODUCERS
    max_streams = producers.MAX_STREAMS if evicts else producers.MAX_RECENT_STREAMS
    transactions = machine.kafka_transactions
    return [
        Table("partitions", machine.topics.partition_count, topics.MAX_PARTITIONS),  # it bounds topics too
        Table("archive_files", machine.archives.file_count, archives.MAX_FILES),
        Table("redactions", machine.redactions.count, redactions.MAX_OFFSETS),
        Table("producers", len(writers), max_producers, evicts),
        Table("producer_partitions", writers.stream_count, max_streams, evicts),
        Table("producer_names", writers.pinned_name_count, producers.MAX_NAMES),
        Table("named_partitions", sum(len(each.streams) for each in named), producers.MAX_KEPT_STREAMS),
        Table("transactional_ids", len(transactions), kafka_transactions.MAX_IDS, evicts=True),
        Table("transaction_partitions", transactions.partition_count, kafka_transactions.MAX_PARTITIONS),
        Table("transaction_offsets", machine.pending_offsets.count, offsets.MAX_PENDING),
        Table("aborted_ranges", machine.transaction_index.range_count, transaction_index.MAX_RANGES),
        Table("groups", len(machine.groups), machine.groups.max_groups),
        Table("queues", usage.queues, groups.MAX_QUEUES),
        Table("group_partitions", usage.partitions, machine.groups.max_partitions),
        Table("group_settings_bytes", usage.settings_bytes, groups.MAX_ALL_SETTINGS),
        Table("group_members", usage.members, memberships.MAX_MEMBERS),
        Table("subscription_bytes", usage.member_bytes, memberships.MAX_ALL_JOINS),
        Table("offset_metadata_bytes", usage.metadata, groups.MAX_ALL_METADATA),
        Table("queue_acks", usage.settled, job_acks.MAX_ALL_SETTLED),
        Table("users", len(machine.access.users), access.MAX_USERS),
        Table("roles", len(machine.access.roles), access.MAX_ROLES),
        Table("grants", len(machine.access.grants), access.MAX_GRANTS),
        Table("quotas", len(machine.quotas), settings.MAX_QUOTAS),
        Table("encryption_keys", machine.current_key.key_count, current_key.MAX_KEYS, evicts=True),
        Table("clock_steps", len(machine.clock_changes.steps), clock_changes.MAX_STEPS, evicts=True),
    ]
