"""All cases, in the order of their runs."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial

from bench.cases import (
    aged_backup,
    aged_batches,
    aged_compaction,
    aged_groups,
    aged_lookups,
    aged_tables,
    backups,
    bystanders,
    calls,
    cli_lines,
    compaction,
    consume,
    csv_input,
    encryption,
    failover,
    fleet,
    groups,
    growth,
    grpc_streams,
    handlers,
    idle_objects,
    joining,
    kafka,
    kafka_transactions,
    key_reads,
    key_streams,
    key_writes,
    keyed,
    keyed_writes,
    memory,
    opening,
    overload,
    pipelined,
    plain,
    plain_grpc,
    plain_http,
    processes,
    production,
    queues,
    random_reads,
    reader_memory,
    records,
    settings,
    singles,
    small_nodes,
    table_loads,
    tables,
    tails,
    topic_copies,
    tracing,
    unkeyed_streams,
    writes,
)
from bench.cases.archive import beside_load, many_files, reading, size
from bench.cases.tiering import long_history, small_disks
from bench.result import Result
from bench.run import Run


@dataclass(frozen=True, slots=True)
class Case:
    """A benchmark with one or more results."""

    names: tuple[str, ...]
    work: Callable[[Run], Awaitable[Sequence[Result]]]
    timeout_s: float = 240.0
    only_by_name: bool = False  # it takes very long
    repeat_factor: int = 1  # more repeats, since the sides differ by less than their noise

    def is_selected(self, wanted: Sequence[str]) -> bool:
        """Return whether the user asks for it, by a whole name or the part before a hyphen."""
        if self.only_by_name:
            return any(name in wanted for name in self.names)
        return not wanted or any(
            name == each or name.startswith(f"{each}-") for name in self.names for each in wanted
        )


CASES = (
    Case(("produce-awaited",), writes.awaited, repeat_factor=4),
    Case(("produce-keyed",), writes.keyed),
    Case(("produce-transports",), writes.transports, repeat_factor=4),
    Case(("produce-production",), production.awaited, repeat_factor=4),
    Case(("produce-busy",), writes.awaited_busy),
    Case(("produce-calls",), calls.produces),
    Case(("produce-at-rate",), writes.at_rate, repeat_factor=2),
    Case(("produce-concurrent",), writes.concurrent),
    Case(("produce-processes",), processes.single, repeat_factor=2),
    Case(("produce-connections",), processes.connections),
    Case(("produce-per-record",), pipelined.per_record),
    Case(("produce-batches",), pipelined.batches),
    Case(("produce-pipelined-100",), pipelined.small),
    Case(("produce-pipelined-1k",), pipelined.large),
    Case(("produce-pipelined-100-lz4",), pipelined.small_lz4),
    Case(("produce-pipelined-1k-lz4",), pipelined.large_lz4),
    Case(("plain-submit", "plain-send", "plain-jobs"), plain.cluster),
    Case(("embedded-submit", "embedded-awaited", "embedded-replay", "embedded-jobs"), plain.embedded),
    Case(records.NAMES, records.beside_batches, timeout_s=400, repeat_factor=4),
    *(Case((name,), partial(plain_grpc.measured, name)) for name in plain_grpc.LOADS),
    Case(tuple(grpc_streams.STREAMS), grpc_streams.measured, timeout_s=600),
    Case(tuple(plain_http.LOADS), plain_http.beside_grpc, timeout_s=400),
    Case(("grpc-crowd-write", "grpc-crowd-new-client"), overload.crowd),
    Case(("grpc-overload-2",), partial(overload.goodput, 2)),
    Case(("grpc-overload-4",), partial(overload.goodput, 4)),
    Case(("kafka-awaited",), kafka.awaited),
    Case(
        tuple(
            f"kafka-{verb}-{size}" for size in ("100", "1k") for verb in ("idempotent", "produce", "consume")
        ),
        kafka.bulk,
        timeout_s=400,
    ),
    Case(("kafka-validation-100", "kafka-validation-1k"), kafka.validation, timeout_s=400),
    Case(("kafka-transaction", "kafka-transaction-raw"), kafka_transactions.single),
    Case(("kafka-transactional-100", "kafka-transactional-1k"), kafka_transactions.bulk, timeout_s=400),
    Case(("kafka-failover",), kafka.failover, timeout_s=400),
    Case(("kafka-idle-1000",), kafka.idle, timeout_s=400),
    Case(("encrypted-pipelined", "encrypted-consume", "encrypted-awaited"), encryption.cost),
    Case(("consume-follower", "consume-follower-batches", "consume-follower-cold"), consume.from_start),
    Case(("replay-singles",), singles.replay, timeout_s=400, repeat_factor=2),
    Case(("kafka-replay-native", "kafka-replay"), singles.kafka, timeout_s=400),
    Case(keyed.REPLAYS, keyed.replays, timeout_s=400, repeat_factor=4),
    Case(keyed.HISTORIES, keyed.histories, timeout_s=600),
    Case(keyed.STREAMS, keyed.streams, timeout_s=900),
    Case(keyed.KAFKA_STREAMS, keyed.kafka_streams, timeout_s=900),
    Case(keyed_writes.NAMES, keyed_writes.writes, timeout_s=600, repeat_factor=2),
    Case(settings.NAMES, settings.costs, repeat_factor=3),
    Case(tails.NAMES, tails.tails, timeout_s=3600),
    Case(key_reads.NAMES, key_reads.measured, timeout_s=900),
    Case(key_writes.APPENDS, key_writes.appends),
    Case(key_writes.WRITES, key_writes.writes),
    Case(table_loads.LOADS, table_loads.loads, timeout_s=900),
    Case((table_loads.GET,), table_loads.linearizable_get),
    Case(key_streams.NAMES, key_streams.measured, timeout_s=900),
    Case(unkeyed_streams.NAMES, unkeyed_streams.measured, timeout_s=400),
    Case(("consume-tail",), consume.tail, repeat_factor=2),
    Case(("consume-tail-100",), processes.tails),
    Case(("group-join-1", "group-join-10", "group-join-100"), groups.joins),
    Case(("group-move",), groups.moves),
    Case(("group-killed",), groups.losses),
    Case(("group-commit-100",), groups.commits),
    Case(("group-idle-1000",), groups.idle, timeout_s=400),
    Case(("processor",), groups.processing),
    Case(handlers.NAMES, handlers.measured),
    Case(("queue-jobs",), queues.jobs, timeout_s=300),
    Case(("bystander-tiny-records",), bystanders.tiny_records),
    Case(("bystander-many-partitions",), bystanders.many_partitions),
    Case(("bystander-kafka-scan",), overload.kafka_scan),
    Case(("idle-queues",), idle_objects.queues),
    Case(("idle-groups",), idle_objects.groups),
    Case(random_reads.CLUSTER_CASES, random_reads.on_cluster, timeout_s=400),
    Case(random_reads.EMBEDDED_CASES, random_reads.embedded, timeout_s=400),
    Case(("aged-backup",), aged_backup.one_record, timeout_s=300),
    Case(("aged-compaction",), aged_compaction.one_partition),
    Case(("compact-1e6",), compaction.million_keys),
    Case(("compact-1e7",), compaction.ten_million_keys, timeout_s=600),
    Case(("compact-1e8",), size.hundred_million_keys, timeout_s=7200, only_by_name=True),
    Case(
        ("produce-while-compacting", "produce-while-compacting-pipelined"), beside_load.writes, timeout_s=600
    ),
    Case(("read-archived", "read-archived-thinned", "read-archived-cold"), reading.consumed),
    Case(
        ("aged-singles-disk", "aged-singles-replay", "aged-singles-batches"),
        aged_batches.single_records,
        timeout_s=400,
    ),
    Case(aged_groups.NAMES, aged_groups.stalls, timeout_s=900),
    Case(("aged-table-put",), aged_tables.puts, timeout_s=300),
    Case(("disk-after-compaction",), size.left, timeout_s=400),
    Case(aged_lookups.NAMES, aged_lookups.lookups, timeout_s=900),
    Case(("restart-many-files",), many_files.starts, timeout_s=300),
    Case(("planner-files", "planner-segments"), many_files.cleaned, timeout_s=600),
    Case(
        ("backup-topics", "backup-topics-verify", "backup-topics-restore"), backups.many_topics, timeout_s=900
    ),
    Case(topic_copies.NAMES, topic_copies.measured, timeout_s=900),
    Case(("redact-topics",), backups.redaction, timeout_s=900),
    Case(("join", "join-far"), joining.joins, timeout_s=7200),
    Case(("catch-up-far",), joining.voter_far, timeout_s=900),
    Case(long_history.NAMES, long_history.measured, timeout_s=1800, only_by_name=True),
    Case(("tiering-small-disks",), small_disks.acceptance, timeout_s=1800, only_by_name=True),
    Case(("failover",), failover.killed, timeout_s=400),
    Case(("failover-frozen",), failover.frozen, timeout_s=400),
    Case(("transfer",), failover.transferred),
    Case(fleet.NAMES, fleet.measured, timeout_s=900),
    Case(("open-1g-clean", "open-1g-killed"), opening.one_gib),
    Case(("open-10g-clean", "open-10g-killed", "growth-after-10g"), opening.ten_gib, timeout_s=400),
    Case(cli_lines.PRODUCE_NAMES, cli_lines.produce, timeout_s=900),
    Case(("cli-consume",), cli_lines.consume),
    Case(("csv-memory",), csv_input.memory, timeout_s=900),
    Case(("tables-frame", "tables-distinct", "tables-timed"), tables.frames, timeout_s=400),
    Case(("tables-scan",), tables.scan),
    Case(("tables-singles", "tables-batches"), tables.singles, timeout_s=400),
    Case(("tables-export",), tables.export, timeout_s=900),
    Case(("small-nodes",), small_nodes.peaks, timeout_s=400),
    Case(("reader-memory",), reader_memory.peaks, timeout_s=400),
    Case(("memory-idle",), memory.idle),
    Case(("memory-load",), memory.loaded),
    Case(("memory-partitions",), memory.partitions),
    Case(("memory-entry", "memory-producer", "memory-consumer"), memory.units),
    Case(("growth-nodes-1", "growth-nodes-3", "growth-nodes-5"), growth.nodes),
    Case(("growth-partitions-1", "growth-partitions-100", "growth-partitions-1000"), growth.partitions),
    # Last, because it leaves tracing on for every later client of this process.
    Case(("tracing-values", "tracing-records"), tracing.pipelined),
)
