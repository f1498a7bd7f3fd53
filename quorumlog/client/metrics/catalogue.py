"""The metrics of a client. docs/how-to/client-metrics.md has the same table."""

from __future__ import annotations

from typing import Final, Literal, NamedTuple

# From a write on a local disk to the default delivery timeout.
BUCKETS_S: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 120)


class Metric(NamedTuple):
    """`name` and `unit` are OpenTelemetry's; the name for Prometheus follows from them."""

    name: str
    unit: Literal["s", "By", "{record}", "{attempt}"]
    labels: tuple[str, ...]
    help: str


PRODUCED: Final = Metric(
    "quorumlog.client.produced.records",
    "{record}",
    ("client_id", "topic"),
    "Produced records that the cluster has acknowledged.",
)
FAILED: Final = Metric(
    "quorumlog.client.failed.records",
    "{record}",
    ("client_id", "topic", "error"),
    "Records that producers accepted, and whose delivery failed.",
)
FETCHED: Final = Metric(
    "quorumlog.client.fetched.records",
    "{record}",
    ("client_id", "topic"),
    "Records in the batches that consumers have fetched.",
)
RETRIES: Final = Metric(
    "quorumlog.client.retries",
    "{attempt}",
    ("client_id", "error"),
    "Failed attempts after which the client tried again.",
)
THROTTLED: Final = Metric(
    "quorumlog.client.throttled",
    "s",
    ("client_id",),
    "Time for which a quota throttled producers and consumers.",
)
DELIVERY: Final = Metric(
    "quorumlog.client.delivery.duration",
    "s",
    ("client_id", "topic"),
    "Time from sending the first record of a batch to its acknowledgement.",
)
CALL: Final = Metric(
    "quorumlog.client.call.duration",
    "s",
    ("client_id", "method"),
    "Time of transactions and other single requests, with their retries.",
)
PRODUCER_BUFFER: Final = Metric(
    "quorumlog.client.producer.buffer",
    "By",
    ("client_id",),
    "Size of the records that wait for an acknowledgement.",
)
PRODUCER_BUFFER_LIMIT: Final = Metric(
    "quorumlog.client.producer.buffer_limit",
    "By",
    ("client_id",),
    "Size of the buffer at which sending has to wait.",
)
CONSUMER_BUFFER: Final = Metric(
    "quorumlog.client.consumer.buffer",
    "By",
    ("client_id",),
    "Size of the fetched responses that are not unpacked yet.",
)
LAG: Final = Metric(
    "quorumlog.client.consumer.lag",
    "{record}",
    ("client_id", "group", "topic", "partition"),
    "Offsets between the program's position and the last known end of the partition.",
)

COUNTERS: Final = (PRODUCED, FAILED, FETCHED, RETRIES, THROTTLED)
HISTOGRAMS: Final = (DELIVERY, CALL)
GAUGES: Final = (PRODUCER_BUFFER, PRODUCER_BUFFER_LIMIT, CONSUMER_BUFFER, LAG)
