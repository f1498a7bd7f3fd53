"""A program that leaves state of each kind in a log, and later continues from it.

    python shop.py fill|resume SERVERS

Either half may run with either build, so it uses only the public API of the last release.
"""

from __future__ import annotations

import sys

from quorumlog.client import Client, TopicPartition

PRICES = 30
KEYS = 3


def fill(client: Client, delay: str = "1h") -> None:
    """Leave a group half way, a queue with gaps, an outbox, a redaction, a quota and a compacted topic."""
    for topic in ("orders", "mails", "mails.dead", "invoices"):
        client.create_topic(topic)
    client.create_topic("prices", cleanup="compact")
    client.set_quota("batch-*", produce_bytes_per_s=1_000_000)
    with client.producer(compression_type="zstd") as producer:
        producer.send_many("orders", [b"order %d" % number * 20 for number in range(10)])
        producer.send_many("mails", [b"done", b"later", b"dead", b"done too"])
    client.redact("orders", 0, 7)
    with client.consumer("orders", group="billing", commit="manual") as consumer:
        consumer.getone()
        consumer.commit({TopicPartition("orders", 0): 4})
    with client.queue("mails", group="mailer", dead_letters="mails.dead") as queue:
        for _ in range(4):
            job = queue.next_job()
            if job.value == b"later":
                assert job.nack(delay=delay)
            else:
                assert job.term("no address") if job.value == b"dead" else job.ack()
    with client.outbox("relay") as outbox:
        outbox.send("invoices", b"2.80", key=b"table 4", headers=[("currency", b"EUR")], mark=41)
    with client.producer() as producer:  # last, so that all of the above is in finished segments
        for number in range(PRICES):
            producer.send("prices", b"%d" % number, key=b"%d" % (number % KEYS))
    client.alter_topic("prices", max_compaction_lag="1s")


def resume(client: Client, *, is_due: bool = False) -> None:
    """Check all that `fill` has left, and use it. `is_due`: the delay of its job has passed."""
    client.list_topics(consistency="linearizable")  # later reads of this session see at least as much
    with client.consumer("orders", group="billing") as consumer:
        orders = [consumer.getone() for _ in range(5)]
    expect([order.value for order in orders], [b"order %d" % number * 20 for number in (4, 5, 6, 8, 9)])

    expect([each.record.value for each in client.peek_group("mailer", "dead")], [b"dead"])
    if not is_due:
        expect([each.record.value for each in client.peek_group("mailer", "delayed")], [b"later"])
    with client.queue("mails", group="mailer") as queue:
        if is_due:
            job = queue.next_job()
            expect(job.value, b"later")
            assert job.ack()
        queue.send(b"new")
        job = queue.next_job()
        expect(job.value, b"new")
        assert job.ack()

    expect([(each.name, each.mark) for each in client.list_producers()], [("relay", 41)])
    with client.outbox("relay") as outbox:
        expect(outbox.send("invoices", b"3.10", mark=42).offset, 1)
    invoice, _ = client.consumer("invoices", end="latest")
    expect((invoice.key, invoice.value, *invoice.headers), (b"table 4", b"2.80", ("currency", b"EUR")))

    expect([each.produce_bytes_per_s for each in client.list_quotas()], [1_000_000])
    prices = list(client.consumer("prices", end="latest"))
    expect([int(each.value) for each in prices], [each.offset for each in prices])
    expect([each.offset for each in prices[-KEYS:]], list(range(PRICES - KEYS, PRICES)))


def expect(found: object, expected: object) -> None:
    """Say both values if they differ: pytest does not rewrite the assertions of this program."""
    assert found == expected, f"expected {expected!r}, found {found!r}"


if __name__ == "__main__":
    with Client(sys.argv[2], connect_timeout_ms=60_000) as connected:
        {"fill": fill, "resume": resume}[sys.argv[1]](connected)
