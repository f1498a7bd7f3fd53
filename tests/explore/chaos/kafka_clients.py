"""Kafka clients in a run: an idempotent producer and a consumer group, on the partitions of the native ones.

Their writes and reads join the history, so the checker compares what both protocols saw. confluent-kafka
blocks, so each role has a thread. Its transactional producer and consumer use topics of their own.
"""

from __future__ import annotations

import asyncio
import copy
import itertools
import math
import random
import sys
import time
from collections import defaultdict
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from tests.explore.chaos.history import (
    CommittedRead,
    Held,
    Outcome,
    Read,
    Transaction,
    Write,
    runs_of,
    value_of,
)
from tests.explore.chaos.transaction_checker import COMPACTED, PLACES
from tests.explore.chaos.transactional_clients import acknowledge, name_of, new_record
from tests.support.waiting import UNIT_S

GROUP = "kafka"
_END_S = 60 * UNIT_S
_CALL_S = 5.0


def _config(servers):
    return {"bootstrap.servers": ",".join(servers), "log_level": 0, "reconnect.backoff.max.ms": 1000}


def in_thread(role):
    """Return a role of worker.py that runs a blocking one."""

    async def run(worker, options):
        note = partial(asyncio.get_running_loop().call_soon_threadsafe, worker.note)
        await asyncio.to_thread(role, worker, options, note, random.Random(worker.dice.random()))
        await asyncio.sleep(0)  # for the last notes

    return run


def _offset_of(delivered):
    """-1 if librdkafka inferred the delivery from the acknowledgement of a later batch."""
    return -1 if delivered.offset() is None else delivered.offset()


def produce(worker, role, note, dice):
    """Bursts of records. Kafka does not say whether a failed write was appended."""
    options = {"enable.idempotence": True, "compression.type": role["compression"], "linger.ms": 2}
    producer, number, waiting = Producer(_config(worker.kafka) | options), 0, {}

    def delivered(number, error, message):
        write = replace(waiting.pop(number), ended_s=time.monotonic(), error=str(error or ""))
        note(write if error else replace(write, outcome=Outcome.OK, offset=_offset_of(message)))

    while not worker.stopping.is_set():
        topic, partition = dice.choice(worker.places)
        for _ in range(dice.randint(1, 10)):
            waiting[number] = Write(
                role["name"], topic, partition, number, 1, time.monotonic(), 0, Outcome.INFO
            )
            value = value_of(role["name"], number, 60)
            producer.produce(topic, value, partition=partition, on_delivery=partial(delivered, number))
            number += 1
        until_s = time.monotonic() + dice.expovariate(role["rate"])
        while (left_s := until_s - time.monotonic()) > 0:
            producer.poll(left_s)
    producer.flush(worker.finish_s)
    for write in waiting.values():
        note(replace(write, ended_s=time.monotonic(), error="no outcome"))


def member(worker, role, note, dice):
    """A member that commits what it has read, and leaves and joins again now and then.

    The faults of a short run can interrupt every rebalance. So it stays after them until its first commit.
    """
    committed, stopped_s = [], math.inf

    def on_commit(error, places):
        committed.extend(each for each in places if not (error or each.error) and each.offset > 0)

    def is_over():
        nonlocal stopped_s
        if not worker.stopping.is_set():
            return False
        stopped_s = min(stopped_s, time.monotonic())
        return bool(committed) or time.monotonic() > stopped_s + worker.finish_s

    while not is_over():
        with closing(_member(worker.kafka, on_commit=on_commit)) as consumer:
            consumer.subscribe(sorted({topic for topic, _ in worker.places}))
            until_s = time.monotonic() + dice.uniform(5, 20)
            while (time.monotonic() < until_s or not committed) and not is_over():
                for read in _reads(consumer, role["name"]):
                    note(read)


def _member(servers, **options):
    timing = {"session.timeout.ms": 6000, "heartbeat.interval.ms": 500, "auto.commit.interval.ms": 200}
    options |= {"group.id": GROUP, "auto.offset.reset": "earliest"}
    return Consumer(_config(servers) | timing | options)


def _reads(consumer, name):
    began_s, found = time.monotonic(), defaultdict(list)
    for message in consumer.consume(5000, 0.1):
        if message.error():
            print(f"{time.monotonic():.3f} {name}: {message.error()}", file=sys.stderr, flush=True)
        else:
            found[message.topic(), message.partition()].append((message.offset(), message.value()))
    return [
        Read(name, "", *place, began_s, time.monotonic(), runs_of(pairs)) for place, pairs in found.items()
    ]


def held(servers, ends):
    """Read every partition through the Kafka listener, up to its end; `ends`: by place."""
    records = {place: [] for place in ends}
    with closing(Consumer(_config(servers) | {"group.id": "none", "enable.auto.commit": False})) as consumer:
        consumer.assign([TopicPartition(*place, 0) for place in ends])
        until_s = time.monotonic() + _END_S
        while time.monotonic() < until_s and any(len(records[place]) < end for place, end in ends.items()):
            for message in consumer.consume(50_000, 0.1):
                if not message.error():
                    records[message.topic(), message.partition()].append((message.offset(), message.value()))
    return [Held("the Kafka listener", *place, 0, runs_of(pairs)) for place, pairs in records.items()]


def group_problems(servers, places, reads):
    """At-least-once: the group has committed something, and its members have read everything before that."""
    until_s, committed = time.monotonic() + _END_S, []
    with closing(_member(servers)) as consumer:
        while not committed and time.monotonic() < until_s:
            with suppress(KafkaException):
                committed = consumer.committed([TopicPartition(*place) for place in places], 10)
    if not any(each.offset > 0 for each in committed):
        yield f"the group {GROUP} has committed nothing"
    for each in committed:
        ours = [
            one for one in reads if one.reader.startswith(GROUP) and one.place == (each.topic, each.partition)
        ]
        covered = 0
        for first, count in sorted((run.offset, run.count) for one in ours for run in one.runs):
            covered = max(covered, first + count) if first <= covered else covered
        if covered < each.offset:
            yield f"the group {GROUP} has committed {each}, and never read offset {covered}"


def transact(worker, role, note, dice):
    """Commit and abort transactions with offsets. Sometimes a new instance starts in the middle of one."""
    name, producer, numbers = role["name"], None, itertools.count()
    with closing(Consumer(_config(worker.kafka) | {"group.id": name})) as group:
        while not worker.stopping.is_set():
            transaction = None
            try:
                producer = current = producer or _transactional(worker, name)
                position = group.committed([TopicPartition(COMPACTED, 0)], _CALL_S)[0]
                if position.error:
                    continue
                transaction = Transaction(name, next(numbers), max(-1, position.offset), has_offset=True)
                _write(current, transaction, group, dice)
                if dice.random() < 0.05:
                    producer = _transactional(worker, name)
                if dice.random() < 0.6:
                    if producer is current:
                        transaction.commit_s, transaction.outcome = time.monotonic(), Outcome.INFO
                    _retrying(worker, current.commit_transaction)
                    transaction.outcome = Outcome.OK
                else:
                    _retrying(worker, current.abort_transaction)
            except KafkaException as error:
                print(f"{time.monotonic():.3f} {name}: {error}", file=sys.stderr, flush=True)
                if transaction and error.args[0].txn_requires_abort():
                    transaction.outcome = Outcome.FAIL
                producer = None  # the next instance aborts what is open
            if transaction:
                note(copy.deepcopy(transaction))  # delivery reports may still arrive
            time.sleep(dice.expovariate(role["rate"]))


def _transactional(worker, name):
    options = {"transactional.id": name, "transaction.timeout.ms": 10_000, "linger.ms": 2}
    # After losing all brokers, librdkafka 2.16 bootstraps again, but keeps its old handle of the group's
    # coordinator. send_offsets_to_transaction() then never returns.
    options["metadata.recovery.strategy"] = "none"
    producer = Producer(_config(worker.kafka) | options)
    _retrying(worker, producer.init_transactions)
    return producer


def _write(producer, transaction, group, dice):
    def delivered(error, message):
        if not error:
            acknowledge(transaction, message.value(), _offset_of(message))

    producer.begin_transaction()
    for place in dice.choices(PLACES, k=dice.randint(1, 20)):
        key, value = new_record(transaction, place, dice)
        producer.produce(place[0], value, key, place[1], on_delivery=delivered)
    offsets = [TopicPartition(COMPACTED, 0, transaction.number)]
    producer.send_offsets_to_transaction(offsets, group.consumer_group_metadata(), _CALL_S)
    producer.flush(_CALL_S)  # or an abort would discard the records before they are sent


def _retrying(worker, call):
    while True:
        try:
            return call(_CALL_S)
        except KafkaException as error:
            if not error.args[0].retriable() or worker.stopping.is_set():
                raise


def read_committed(worker, role, note, dice):
    """Follow the transactions with librdkafka's default isolation level."""
    positions = dict.fromkeys(PLACES, 0)
    config = _config(worker.kafka) | {"group.id": "none", "enable.auto.commit": False}
    with closing(Consumer(config | {"auto.offset.reset": "error"})) as consumer:
        consumer.assign([TopicPartition(*place, 0) for place in PLACES])
        while not worker.stopping.is_set():
            found = defaultdict(dict)
            for message in consumer.consume(5000, 0.1):
                if not message.error():
                    found[message.topic(), message.partition()][message.offset()] = name_of(message.value())
            for place, records in found.items():
                start, positions[place] = positions[place], max(records) + 1
                note(CommittedRead("librdkafka", *place, start, positions[place], time.monotonic(), records))
