"""Calls every public method of the blocking client and its objects, which run their asynchronous twins."""

from __future__ import annotations

import os
import sys
import traceback
from contextlib import contextmanager
from itertools import islice
from types import FunctionType

from quorumlog import client as api
from quorumlog.client import sync

CLASSES = [
    *(each for each in vars(sync).values() if isinstance(each, type) and each.__module__ == sync.__name__),
    *(api.Delivery, api.BatchDelivery, api.RecordBatch, api.ProcessorBatch, api.Results),
]


def track_calls():
    """Return the names of all public methods and properties. Each leaves the set when it is called."""
    uncalled = set()

    def tracked(function, name):
        def call(*arguments, **named):
            uncalled.discard(name)
            return function(*arguments, **named)

        uncalled.add(name)
        return call

    for cls in CLASSES:
        for name, member in list(vars(cls).items()):
            if name.startswith("_") and name not in ("__enter__", "__exit__", "__iter__", "__next__"):
                continue
            if isinstance(member, FunctionType):
                setattr(cls, name, tracked(member, f"{cls.__name__}.{name}"))
            elif isinstance(member, property):
                setattr(cls, name, property(tracked(member.fget, f"{cls.__name__}.{name}")))
    return uncalled


@contextmanager
def refused(kind):
    """Expect a node's refusal, for a method that this cluster gives nothing to do."""
    try:
        yield
    except kind as error:
        if type(error) is not kind or not error.answered:
            raise
    else:
        raise AssertionError(f"expected {kind.__name__}")


def fill(client, name):
    with client.producer() as producer:
        producer.send_many(name, [b"0", b"1", b"2", b"3"])


def producing(client, name):
    import pyarrow as pa

    producer = client.producer()
    records = [api.ProducerRecord(b"value")]
    assert producer.send(name, b"value").offset == 4
    assert producer.send_records(name, records)[0].offset == 5
    deliveries = [producer.submit(name, b"value"), *producer.submit_records(name, records)]
    for delivery in deliveries + producer.submit_many(name, [b"value"]):
        assert (delivery.result().topic, delivery.count, delivery.done) == (name, 1, True)
    assert producer.send_frame(name, pa.table({"id": [1]}), key="id")[0].count == 1
    producer.flush()
    assert producer.pending == 0
    producer.close()


def consuming(client, name):
    place = name, 0
    with client.consumer(name) as consumer:
        consumer.assign([place])
        assert consumer.assignment() == [place]
        assert [consumer.getone().value, next(iter(consumer)).value] == [b"0", b"1"]
        assert consumer.getmany(30_000)[0].value == b"2"
        assert consumer.highwater(*place) == 4
        assert consumer.beginning_offsets() == consumer.offsets_for_times({place: 1}) == {place: 0}
        assert consumer.end_offsets() == {place: 4}
        consumer.pause()
        assert consumer.paused() == [place]
        consumer.resume()
        consumer.seek(*place, 1)
        consumer.seek_to_end()
        assert consumer.position(*place) == 4
        consumer.seek_to_beginning()
        batch = next(consumer.batches())
        assert list(batch.values) == [record.value for record in batch.records()]
        assert (list(batch.offsets), len(batch.timestamps_ms), batch.keys) == ([0, 1, 2, 3], 4, None)
        assert batch.append_times_ms == [batch.append_time_ms] * 4
        assert not consumer.finished


def keys(client, name):
    first = client.append(name, b"a", b"key")
    with client.transaction() as transaction:
        transaction.expect_newest(name, b"key", first)
        for value in (b"b", b"c"):
            transaction.send(name, value, b"key")
    assert [record.value for record in client.read_key(name, b"key")] == [b"a", b"b", b"c"]
    assert client.read_last(name, b"key").value == b"c"
    with client.consumer(name, key=b"key") as consumer:
        assert [consumer.getone().value, next(iter(consumer)).value] == [b"a", b"b"]
        assert not consumer.finished
    resumed = client.consumer(name, key=b"key", cursor=consumer.cursor)
    resumed.start()
    assert [record.value for record in resumed.getmany(30_000)] == [b"c"]
    resumed.close()


def scanning(client, name):
    scan = client.scan(name)
    assert [len(rows.to_table()) for rows in (scan, *scan.splits(2))] == [4, 2, 2]


def groups(client, name):
    place = name, 0
    consumer = client.consumer(name, group=name, commit="manual")
    consumer.start()
    consumer.subscribe([name])
    next(islice(iter(consumer), 1))
    consumer.commit()
    consumer.redeliver()
    consumer.getone()
    with client.transaction() as transaction:
        transaction.commit(consumer)
    assert consumer.committed() == {place: 2}
    consumer.close()
    client.configure_group(name, assignor="range")
    assert client.group_offsets_at(name, "latest") == client.seek_group(name, "latest") == {place: 4}
    client.commit_offsets(name, {place: 1})
    assert client.describe_group(name).name in [group.name for group in client.list_groups()]
    client.delete_group(name)


def transactions(client, name):
    topic = client.create_topic(f"{name}-guarded")
    with client.transaction() as transaction:
        transaction.expect_topic(topic.name, topic.topic_id)
        transaction.expect_end(name, 0, 4)
        transaction.send(name, b"value")
    assert (transaction.outcome(), transaction.result.records[0].offset) == (True, 4)
    with client.outbox(name) as outbox:
        outbox.send(name, b"value", mark=1)
        outbox.submit(name, b"value", mark=2)
        outbox.flush()
        assert outbox.mark == 2
    assert name in [producer.name for producer in client.list_producers()]
    client.forget_producer(name)


def processing(client, name):
    output = client.create_topic(f"{name}-output").name
    with client.processor(name, group=name, max_records=1) as processor:
        processor.next_batch()
        processor.drop()
        next(processor)
        processor.drop()
        for record in (batch := next(iter(processor))):
            batch.send(output, record.value)
        processor.commit()
    while client.end_offsets(output)[0] < 4:
        client.process(
            name, group=name, handler=lambda each, results: results.send(output, each.value), idle_ms=200
        )
    assert client.end_offsets(output) == {0: 4}


def queues(client, name):
    dead_letters = client.create_topic(f"{name}-dead").name
    with client.queue(name, group=name, dead_letters=dead_letters) as queue:
        queue.send(b"4")
        job = next(iter(queue))
        assert (job.topic, job.key, job.value, job.headers, job.is_settled) == (name, None, b"0", (), False)
        assert job.id
        assert job.delivery > 0
        assert not job.is_lost
        job.extend()
        assert job.ack()
        queue.next_job().ack_nowait()
        assert queue.next_job().nack("1h")
        assert queue.next_job().term()
        with client.transaction() as transaction:
            transaction.ack(queue.next_job())
        client.pause_group(name)
        with client.consumer(dead_letters) as letters:
            assert letters.getone().value == b"3"
        assert len(client.peek_group(name, "dead")) == client.redrive_group(name) == 1
        later = queue.send(b"later", delay="1h")
        assert client.cancel_job(name, later.topic, later.partition, later.offset)
        client.resume_group(name)
        queue.run(lambda _: queue.close())


def tables(client, name):
    with client.table(client.create_topic(f"{name}-table", cleanup="compact").name) as table:
        table.put(b"key", b"a")
        changes = table.changes()
        assert table.update(b"key", lambda value: value + b"b") == table.get(b"key") == b"ab"
        assert next(iter(changes)).key == b"key"
        changes.close()
        assert (dict(table.items()), table.count()) == ({b"key": b"ab"}, 1)
        table.delete(b"key")
        table.close()
    with refused(api.InvalidRequest):  # none has run
        client.undo_compaction(f"{name}-table")


def topics(client, name):
    assert client.ensure_topic(name).topic_id == client.describe_topic(name).topic_id
    assert client.alter_topic(name, retention="1h").retention_ms == 3_600_000
    assert client.offsets_for_time(name, 1) == {0: 0}
    client.redact(name, 0, 2)
    assert client.redact_key(name, b"unknown") == 0
    written = client.append(name, b"by offset", partition=0)
    record = client.read(name, written.offset, partition=0)
    assert record.value == b"by offset"
    assert client.read_many(name, written.offset, 9, partition=0).records == [record]
    client.trim_topic(name, 1)
    assert client.beginning_offsets(name) == {0: 1}
    assert len(client.add_partitions(name, 2).partitions) == len(client.measure_topic(name)) == 2
    client.delete_topic(name)
    assert name not in [topic.name for topic in client.list_topics()]


def access(client, name):
    client.set_password(name, "twelve characters")
    assert client.issue_token(name)
    assert [user.name for user in client.list_users()] == [name]
    client.delete_user(name)
    client.set_role(name, ["consume"], topics=[name])
    assert list(client.list_roles()) == [name]
    client.delete_role(name)
    grant = client.grant("*", ["admin"])
    assert len(client.list_grants()) == 1
    assert client.check_access("admin").allowed
    client.revoke(grant, last=True)
    client.set_quota(name, max_groups=1)
    assert name in [quota.clients for quota in client.list_quotas()]


def storage(client, name):
    client.use_key("none")
    client.set_setting("log.sync", "always")
    assert "log.sync" in [setting.key for setting in client.settings()]
    client.sum_segments("n1")
    client.compare_replicas()
    for call in (
        client.describe_tiering,
        client.adopt_objects,
        client.purge_objects,
        lambda: client.repair_object(name),
    ):
        with refused(api.InvalidRequest):  # there is no bucket
            call()


def health(client, _):
    assert client.check_health()


def nodes(client, _):
    assert client.session_token
    assert client.upgrade() > 0
    assert len(client.status().nodes) == 3
    member, other, _ = members = client.members()
    client.diagnose(member.node_id)
    client.check_stop(member.node_id)
    assert len(client.set_member_address(member.node_id, member.peer_address)) == 3
    with refused(api.MembershipRefused):
        client.add_member("absent", other.peer_address)
    with refused(api.UnknownNode):
        client.remove_member("absent")
    assert client.transfer_leadership() in [each.node_id for each in members]


CASES = (
    producing,
    consuming,
    keys,
    scanning,
    groups,
    transactions,
    processing,
    queues,
    tables,
    topics,
    access,
    storage,
    health,
    nodes,
)


def main(transport, servers, *tls):
    """Run each case with a topic of four records. Print the cases that fail, and the methods without one."""
    uncalled = track_calls()
    client = api.Client(servers, tls=api.Tls(*tls), fast_wire=transport != "grpc")
    if transport == "fork":
        api.Client(
            servers, tls=api.Tls(*tls), fast_wire=False
        ).list_topics()  # so the child cannot use grpcio
        client.list_topics()
        if child := os.fork():
            sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
    with client:
        for case in CASES:
            name = client.create_topic(f"{transport}-{case.__name__}").name
            fill(client, name)
            try:
                case(client, name)
            except Exception:  # noqa: BLE001 - the other cases still run
                traceback.print_exc()
                print(case.__name__)
    client.close()
    print(*sorted(uncalled))
