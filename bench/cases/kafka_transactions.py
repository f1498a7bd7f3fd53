"""Kafka transactions beside idempotent writes, with the same client on the same three nodes."""

from __future__ import annotations

import asyncio
import socket
import statistics
import struct
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from kio.serial import entity_reader

from bench.cases.kafka import kafka_cluster, send
from bench.measure import Sample
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Ours
from quorumlog.node.kafka.codec.schema import message_class
from quorumlog.node.kafka.codec.writer import encode
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.grpc_names import split_address
from quorumlog.proto.kafka import records

_PAYLOAD = bytes(100)
_COUNT = 300
_NAME = "bench"  # of the transactional id and the group
_IDEMPOTENT = "idempotent producer"
_COMMIT_EVERY_S = 0.1
_BULK_BYTES = 128 << 20
_CHUNK_BYTES = 256 << 10
_QUEUED_CHUNKS = 8  # a commit flushes the client's queue, so a long one would postpone the commits


async def single(run: Run) -> Sequence[Result]:
    """Measure a transaction with one record and one offset, and an awaited write, with two clients."""
    async with kafka_cluster(run) as (ours, config):
        topic, config = await ours.target(), config | {"linger.ms": 0}
        leader = ours.nodes[await ours.leader()].addresses.kafka
        idempotent = Producer(config | {"enable.idempotence": True})
        producer = Producer(config | {"transactional.id": _NAME})
        producer.init_transactions(60)
        with closing(Consumer(config | {"group.id": _NAME})) as consumer:
            group = consumer.consumer_group_metadata()
        producer.list_topics(topic)

        def transact(offset: int) -> float:
            began_s = time.perf_counter()
            producer.begin_transaction()
            producer.produce(topic, _PAYLOAD)
            producer.send_offsets_to_transaction([TopicPartition(topic, 0, offset)], group, 60)
            producer.commit_transaction(60)
            return time.perf_counter() - began_s

        results = []
        with (
            closing(_RawProducer(leader, topic, "raw")) as raw,
            closing(_RawProducer(leader, topic)) as plain,
        ):
            for case, client, transaction, write in (
                ("kafka-transaction", "linger.ms=0", transact, lambda _: send(idempotent, topic)),
                (
                    "kafka-transaction-raw",
                    "requests encoded in advance",
                    raw.transact,
                    lambda _: plain.send(),
                ),
            ):
                sides = {ours.name: partial(_latency, transaction), _IDEMPOTENT: partial(_latency, write)}
                series = await run.in_turn(sides)
                what = (
                    f"one record of 100 B and one offset, {_COUNT} per repeat, {client}; the median latency"
                )
                figures = {"awaited_writes": series[ours.name].value / series[_IDEMPOTENT].value}
                results.append(run.result(case, "ms", "lower", series, Sides(ours), what, figures=figures))
        return results


async def _latency(once: Callable[[int], float]) -> Sample:
    times_s = [once(number) for number in range(_COUNT)]
    return Sample(statistics.median(times_s) * 1000, times_s)


class _RawProducer:
    """Sends one request at a time. It has no timers, and encodes and decodes outside the measured time."""

    def __init__(self, address: str, topic: str, name: str | None = None) -> None:
        host, port = split_address(address)
        self._socket = socket.create_connection((host, port), 60)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._stream = self._socket.makefile("rb")
        self._topic, self._name, self._sequence = topic, name, 0
        _, opened = self._call("InitProducerId", 1, {"transactional_id": name, "transaction_timeout": 60_000})
        assert not opened.error_code, opened
        self._producer = opened.producer_id, opened.producer_epoch

    def close(self) -> None:
        self._stream.close()
        self._socket.close()

    def send(self) -> float:
        """Write one record, and return how long that took."""
        attributes, now_ms = records.TRANSACTIONAL if self._name else 0, time.time_ns() // 10**6
        body = records.HEAD.pack(attributes, 0, now_ms, now_ms, *self._producer, self._sequence, 1)
        body += records.encode_record(0, 0, None, _PAYLOAD)
        self._sequence += 1
        data = [{"index": 0, "records": records.prefix(0, len(body), crc32c(body)) + body}]
        fields = {"transactional_id": self._name, "acks": -1, "timeout": 60_000}
        topics = [{"name": self._topic, "partition_data": data}]
        time_s, response = self._call("Produce", 7, fields | {"topic_data": topics})
        assert not response.responses[0].partition_responses[0].error_code, response
        return time_s

    def transact(self, offset: int) -> float:
        """Commit one record and one offset, and return how long the five requests took."""
        ids = {"transactional_id": self._name, "group_id": _NAME}
        ids |= zip(("producer_id", "producer_epoch"), self._producer, strict=True)
        addition = ids | {"topics": [{"name": self._topic, "partitions": [0]}]}
        offsets = [{"name": self._topic, "partitions": [{"partition_index": 0, "committed_offset": offset}]}]
        adding_s, _ = self._call(
            "AddPartitionsToTxn", 0, {f"v3_and_below_{k}": v for k, v in addition.items()}
        )
        sending_s = self.send()  # each of these two fails if the request before it has failed
        grouping_s, _ = self._call("AddOffsetsToTxn", 0, ids)
        staging_s, staged = self._call("TxnOffsetCommit", 0, ids | {"topics": offsets})
        ending_s, ended = self._call("EndTxn", 0, ids | {"committed": True})
        assert not staged.topics[0].partitions[0].error_code, staged
        assert not ended.error_code, ended
        return adding_s + sending_s + grouping_s + staging_s + ending_s

    def _call(self, api: str, version: int, fields: dict[str, Any]) -> tuple[float, Any]:
        """Return the time of a request, and its response. The version must not be a flexible one."""
        kind = message_class(api, version, "Request")
        request = struct.pack(">hhih", kind.__api_key__, version, 0, -1) + encode(kind, fields)
        began_s = time.perf_counter()
        self._socket.sendall(len(request).to_bytes(4) + request)
        response = self._stream.read(int.from_bytes(self._stream.read(4)))
        time_s = time.perf_counter() - began_s
        return time_s, entity_reader(message_class(api, version, "Response"))(response, 4)[0]


async def bulk(run: Run) -> Sequence[Result]:
    """Measure the throughput of one producer, with a commit every 100 ms and without transactions."""
    results = []
    async with kafka_cluster(run) as (ours, config):
        for name, size in (("100", 100), ("1k", 1024)):
            sides = {ours.name: True, _IDEMPOTENT: False}
            series = await run.in_turn(
                {side: partial(_produce, ours, config, size, commits=each) for side, each in sides.items()}
            )
            what = f"128 MiB in records of {size} B to one partition, at most 2 MiB queued, default batching"
            case = f"kafka-transactional-{name}"
            results.append(run.result(case, "records/s", "higher", series, Sides(ours), what))
    return results


async def _produce(ours: Ours, config: dict[str, Any], size: int, *, commits: bool) -> Sample:
    topic = await ours.target()
    mode = {"transactional.id": _NAME} if commits else {"enable.idempotence": True}
    producer = Producer(config | mode)
    chunk, chunks = [{"value": bytes(size)}] * (_CHUNK_BYTES // size), _BULK_BYTES // _CHUNK_BYTES
    if commits:
        producer.init_transactions(60)
        producer.begin_transaction()
    send(producer, topic)  # connects, and gets a producer id
    began_s, committed = time.perf_counter(), 0
    for _ in range(chunks):
        if commits and time.perf_counter() - began_s >= (committed + 1) * _COMMIT_EVERY_S:
            producer.commit_transaction(60)
            producer.begin_transaction()
            committed += 1
        while len(producer) >= _QUEUED_CHUNKS * len(chunk):
            producer.poll(1)
        assert producer.produce_batch(topic, chunk, partition=0) == len(chunk)
    assert producer.flush(60) == 0
    if commits:
        producer.commit_transaction(60)
        committed += 1
    elapsed_s, count = time.perf_counter() - began_s, chunks * len(chunk)
    (partition,) = (await ours.client.describe_topic(topic, consistency="linearizable")).partitions
    assert partition.high_watermark == 1 + count + committed, partition
    await ours.client.delete_topic(topic)
    await ours.settled()
    await asyncio.sleep(0.5)  # the files are deleted
    return Sample(count / elapsed_s, figures={"commits_per_s": committed / elapsed_s})
