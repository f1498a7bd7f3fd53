"""Error hints that map method and option names of Kafka clients to their quorumlog equivalents.

Keys are methods ("Consumer.poll") or options ("retries"). Remove a hint once its feature is implemented.
"""

from __future__ import annotations

from typing import Final, Never

_TRANSACTIONS: Final = "use `with client.transaction() as tx: tx.send(topic, value)`"
_TLS: Final = "pass tls=Tls(ca, cert, key) to the client"
_PRODUCER: Final = "call append(topic, value), or create a producer: client.producer().send(topic, value)"
_CONSUMER: Final = "create a consumer: client.consumer('orders')"
_ITERATE: Final = "iterate over the consumer, or call getmany(timeout_ms, max_records)"
_FSYNC: Final = "the cluster setting log.sync decides when nodes fsync"
_BY_ITSELF: Final = "this call is not needed: the client sends in the background"

INSTEAD: Final = {
    # Consumer groups.
    "Consumer.unsubscribe": "call assign([]) to stop reading",
    "Consumer.subscription": "call assignment() to list the consumer's partitions",
    "Consumer.commit_async": "call commit(), which waits for the response",
    "Consumer.store_offsets": "call commit({(topic, partition): offset})",
    "Consumer.seek_to_committed": "get the committed offsets with committed(), then seek() to each",
    "Client.list_consumer_groups": "call list_groups()",
    "Client.describe_consumer_groups": "call describe_group(name) for each group",
    "heartbeat_interval_ms": "the leader derives the heartbeat interval from session_timeout_ms",
    "max_poll_interval_ms": "set this timeout on the group: configure_group(name, stall_ms=300_000)",
    "Producer.transaction": _TRANSACTIONS,
    "Producer.init_transactions": _TRANSACTIONS,
    "Producer.begin_transaction": _TRANSACTIONS,
    "Producer.commit_transaction": _TRANSACTIONS,
    "Producer.abort_transaction": _TRANSACTIONS,
    "Producer.send_offsets_to_transaction": "use `with client.transaction() as tx: tx.commit(consumer)`",
    "transactional_id": "for a producer whose identity survives restarts, use client.outbox(name)",
    "isolation_level": "consumers only ever read committed records",
    # Available under another name or on another class.
    "key_guards": "remove it, because `if_unchanged` and expect_newest() need no topic setting",
    "Client.produce": _PRODUCER,
    "Client.send": _PRODUCER,
    "Client.subscribe": _CONSUMER,
    "Client.consume": _CONSUMER,
    "Client.poll": _CONSUMER,
    "Client.create_topics": "call create_topic(name, partitions) for each topic",
    "Client.delete_topics": "call delete_topic(name) for each topic",
    "Client.describe_topics": "call describe_topic(name), or list_topics()",
    "Client.topics": "call list_topics()",
    "Client.describe_cluster": "call status()",
    "Client.create_partitions": "call add_partitions(name, partitions)",
    "Client.alter_configs": "call alter_topic(name, retention='7d')",
    "Client.delete_records": "call trim_topic(name, before)",
    "Producer.produce": "call send(topic, value), which waits for the acknowledgement, or submit()",
    "Producer.send_and_wait": "call send(), which waits for the acknowledgement",
    "Producer.send_batch": "call send_many() or send_records()",
    "Producer.partitions_for": "call client.describe_topic(name)",
    "Producer.poll": _BY_ITSELF,
    "Producer.start": "this call is not needed: the producer starts with its first record",
    "Producer.stop": "call close()",
    "Consumer.poll": _ITERATE,
    "Consumer.consume": _ITERATE,
    "Consumer.stop": "call close()",
    "Consumer.unassign": "call assign([]) to stop reading",
    "Consumer.topics": "call client.list_topics()",
    "Consumer.partitions_for_topic": "call client.describe_topic(name)",
    "Consumer.get_watermark_offsets": "call beginning_offsets() and end_offsets()",
    "topics": "pass the topics when you create the consumer: client.consumer('orders', 'payments')",
    "replication_factor": "every topic is replicated to every node",
    "num_partitions": "use partitions",
    "callback": "use on_delivery",
    "timestamp": "use timestamp_ms",
    "timeout": "use timeout_ms, in milliseconds",
    "max_poll_records": "pass max_records to getmany()",
    "num_messages": "use max_records",
    # Not needed here.
    "retries": "a record is retried until delivery_timeout_ms expires",
    "max_in_flight_requests_per_connection": "records stay in order with any number of requests in flight",
    "api_version": "the client and the nodes negotiate the protocol version automatically",
    "security_protocol": _TLS,
    "ssl_cafile": _TLS,
    "ssl_certfile": _TLS,
    "ssl_keyfile": _TLS,
    "ssl_ca_location": _TLS,
    "ssl_context": _TLS,
    "sasl_mechanism": "pass tls=Tls(ca, user=..., password=...) or a certificate to the client",
    # Kafka's topic and broker configs.
    "max_message_bytes": (
        "it limits the batches of Kafka producers, and only a Kafka admin client sets it; "
        "to limit the size of records, use max_record_bytes"
    ),
    "min_insync_replicas": "a majority of the nodes always acknowledges each write",
    "unclean_leader_election_enable": "only a node with all acknowledged records can become the leader",
    "segment_bytes": "all topics share one log, whose segment size is the node setting log.segment_bytes",
    "segment_ms": "all topics share one log, so a topic has no segments of its own",
    "flush_ms": _FSYNC,
    "flush_messages": _FSYNC,
    "min_cleanable_dirty_ratio": "max_compaction_lag limits how long a record waits for compaction",
    "message_timestamp_type": "every record has both the producer's timestamp and an append time",
    # A suggestion of retention_ms would change the unit of the value.
    **{
        f"{prefix}retention_{unit}": "use retention with a unit, such as 7d or 12h"
        for prefix in ("", "log_")
        for unit in ("days", "hours", "minutes", "mins", "seconds", "secs", "sec", "s", "h", "d")
    },
}

# The remaining topic configs of Kafka. Some resemble a retention limit, which must not be suggested for them.
KAFKA_TOPIC_PREFIXES: Final = (
    "file_delete_",
    "follower_replication_",
    "index_interval_",
    "leader_replication_",
    "local_retention_",
    "message_downconversion_",
    "message_format_",
    "message_timestamp_",
    "preallocate",
    "remote_",
    "segment_",
)


class MissingMethod:
    """Stands in for a Kafka client method: access raises an AttributeError that names the equivalent.

    This is a descriptor because defining __getattr__ would slow every attribute lookup on the class.
    """

    def __init__(self, name: str, instead: str) -> None:
        self._name = name
        self._instead = instead

    def __get__(self, instance: object, owner: type) -> Never:
        said = f"{owner.__name__} has no {self._name}(): {self._instead}"
        try:
            raise AttributeError(said, name=self._name, obj=None)
        except AttributeError as error:
            error.__traceback__ = None  # the caller's own line is enough
            raise


def missing_methods(kind: str) -> dict[str, MissingMethod]:
    """Return stubs for the Kafka client methods that the class `kind` lacks. Each names an alternative."""
    found = {}
    for entry, instead in INSTEAD.items():
        owner, _, name = entry.rpartition(".")
        if owner == kind:
            found[name] = MissingMethod(name, instead)
    return found
