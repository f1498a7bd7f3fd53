"""The metrics of a client. `make generate` lists them in docs/reference/metrics.md."""

from __future__ import annotations

from typing import Final, Literal, NamedTuple

# The buckets range from a write on a local disk to the default delivery timeout.
BUCKETS_S: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 120)


class Metric(NamedTuple):
    """A metric's definition, in OpenTelemetry's conventions. The Prometheus name is derived from it."""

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
    "Records that a producer accepted but failed to deliver.",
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
    "Failed request attempts that the client retried.",
)
THROTTLED: Final = Metric(
    "quorumlog.client.throttled",
    "s",
    ("client_id",),
    "Time that producers and consumers were throttled by a quota.",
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
    "Duration of transactions and other unary requests, including retries.",
)
PRODUCER_BUFFER: Final = Metric(
    "quorumlog.client.producer.buffer",
    "By",
    ("client_id",),
    "Size of the records that are waiting for an acknowledgement.",
)
PRODUCER_BUFFER_LIMIT: Final = Metric(
    "quorumlog.client.producer.buffer_limit",
    "By",
    ("client_id",),
    "Capacity of the producer buffer; sending blocks when it is full.",
)
CONSUMER_BUFFER: Final = Metric(
    "quorumlog.client.consumer.buffer",
    "By",
    ("client_id",),
    "Size of the data that consumers have prefetched but not yet decoded.",
)
LAG: Final = Metric(
    "quorumlog.client.consumer.lag",
    "{record}",
    ("client_id", "group", "topic", "partition"),
    "Offsets between the consumer's position and the last known end of the partition.",
)

COUNTERS: Final = (PRODUCED, FAILED, FETCHED, RETRIES, THROTTLED)
HISTOGRAMS: Final = (DELIVERY, CALL)
GAUGES: Final = (PRODUCER_BUFFER, PRODUCER_BUFFER_LIMIT, CONSUMER_BUFFER, LAG)
