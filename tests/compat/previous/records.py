"""A program that writes records of every kind, and later checks each of them.

Either half may run with any build, so it uses only the public API of the first release.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorumlog.client import Client

CODECS = (None, "lz4", "zstd")
PARTITIONS = 2
COUNT = 40  # for each codec: several segments of 8 entries

Row = tuple[int, int, bytes | None, bytes | None, tuple[tuple[str, bytes], ...]]


def rows() -> Iterator[Row]:
    """Yield partition, timestamp, key, value and headers: with null, empty, binary and large ones."""
    for number in range(COUNT):
        key = (None, b"", b"key %d" % number)[number % 3]
        value = (None, b"", bytes(range(256)), b"%d" % number * 20_000, b"value %d" % number)[number % 5]
        headers = (("trace", b"%d" % number), ("trace", b"\xff"), ("empty", b""))[: number % 4]
        yield number % PARTITIONS, 1_700_000_000_000 + number, key, value, headers


def fill(client: Client, prefix: str = "records") -> None:
    """Write one topic for each codec. Every record is acknowledged when this returns."""
    client.create_topic(f"{prefix}-deleted")
    client.delete_topic(f"{prefix}-deleted")
    for codec in CODECS:
        topic = client.create_topic(f"{prefix}-{codec}", PARTITIONS).name
        with client.producer(
            compression_type=codec, acks="all", batch_size=100_000
        ) as producer:  # Kafka's names
            for number, (partition, timestamp_ms, key, value, headers) in enumerate(rows()):
                producer.submit(
                    topic, value, key=key, headers=headers, partition=partition, timestamp_ms=timestamp_ms
                )
                if number % 5 == 0:  # batches of one record, and of several
                    producer.flush()


def resume(client: Client, prefix: str = "records") -> None:
    """Check that the topics hold exactly what `fill` wrote, at the same offsets."""
    names = {each.name for each in client.list_topics(consistency="linearizable")}
    topics = {f"{prefix}-{codec}" for codec in CODECS}
    assert {name for name in names if name.startswith(prefix)} == topics, names
    for topic in topics:
        with client.consumer(topic, auto_offset_reset="earliest", end="latest") as consumer:
            found = [(r.offset, (r.partition, r.timestamp_ms, r.key, r.value, r.headers)) for r in consumer]
        for partition in range(PARTITIONS):
            expected = list(enumerate(row for row in rows() if row[0] == partition))
            stored = [each for each in found if each[1][0] == partition]
            assert stored == expected, f"{topic}, partition {partition}: the records differ"
