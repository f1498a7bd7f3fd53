"""The producer's core and its real writing loop, against a model of the log.

It draws what one embedded log cannot do: leaders that accept no packed requests, requests that arrive long
after their connection broke, and every kind of refusal for any batch of a request. After each step, flush()
must report exactly the records that have failed.
"""

import asyncio
import copy
from collections import defaultdict, deque
from dataclasses import dataclass
from types import SimpleNamespace
from unittest.mock import patch

from quorumlog.client.base import errors
from quorumlog.client.connection.layout import Layout, PartitionCount
from quorumlog.client.producer import sender, undelivered
from quorumlog.client.producer.batch import Columns, buffered_size
from quorumlog.client.producer.core import ProducerCore
from quorumlog.client.producer.deliveries import Delivery
from quorumlog.client.producer.options import ProducerOptions
from quorumlog.client.producer.partitioner import PartitionChoice
from quorumlog.client.producer.repartition import Repartitioner
from quorumlog.client.producer.stream import MAX_SEQUENCE, WINDOW, PartitionStream
from quorumlog.proto.batch import Record, decode_batch
from quorumlog.proto.packed import topic_batches
from quorumlog.proto.partitioning import partition_of_key
from quorumlog.proto.service_pb2 import Failure, ProduceRequest, ProduceResponse, ProduceResult
from tests.explore.client import write_paths
from tests.explore.client.model import Model
from tests.explore.client.paths import Path

TIMEOUT_S = 100
TOPIC_IDS = {"a": 1, "b": 2}
WEIGHTS = {"keyed": 30, "pinned": 4, "keyless": 4}  # in the mixed batch
WEIGHTS |= {"batched": 1, "partitioned": 2, "guarded": 1, "values": 1, "columns": 1}
OPTIONS = {}, {}, {"max_batch_size": 1500}, {"compression_type": "lz4"}, {"enable_idempotence": False}


def refusal(reason, **metadata):
    return ProduceResult(failure=Failure(reason=reason, metadata={k: str(v) for k, v in metadata.items()}))


def number_of(record):
    return record.timestamp_ms  # a tombstone without a key has nothing else


def error_of(delivery):
    try:
        delivery.result()
    except errors.QuorumlogError as error:
        return error
    return None


class Log:
    """What the leader and the state machine do with a batch."""

    def __init__(self):
        self.counts = {"a": 12, "b": 2}
        self.limits = {}  # max_record_bytes, by topic
        self.records = defaultdict(tuple)
        self.recent = defaultdict(tuple)  # sequence, count and offset, by producer and partition

    def why_invalid(self, batch):
        if 0 < batch.partition_count < (count := self.counts[batch.topic]):
            return refusal("TOPIC_REPLACED", topic=batch.topic, topic_id=batch.topic_id, partitions=count)
        limit = self.limits.get(batch.topic)
        if limit and any(each.size > limit for each in decode_batch(batch.header, batch.body).records()):
            return refusal("BATCH_TOO_LARGE", max_record_bytes=limit)
        return None

    def append(self, batch):
        header, place = batch.header, (batch.topic, batch.partition)
        offset, recent = len(self.records[place]), self.recent[header.producer_id, place]
        for sequence, count, first in recent if header.producer_id else ():
            if (sequence, count) == (header.sequence, header.count):
                return ProduceResult(base_offset=first, duplicate=True)
        if batch.HasField("expected_end") and batch.expected_end != offset:
            return refusal("GUARD_FAILED", expected=batch.expected_end, actual=offset)
        assert header.sequence + header.count <= MAX_SEQUENCE
        if header.producer_id and header.sequence != (expected := sum(recent[-1][:2]) if recent else 0):
            return refusal("OUT_OF_SEQUENCE", expected=expected)
        self.records[place] += tuple(decode_batch(header, batch.body).records())
        self.recent[header.producer_id, place] = (*recent, (header.sequence, header.count, offset))[-WINDOW:]
        return ProduceResult(base_offset=offset)


@dataclass
class Sent:
    topic: str
    record: Record
    partitions: set  # in which it may end up; empty: its key decides
    delivery: Delivery


class Writer(sender.Sender):
    """The real writing loop, on the model's network and without its timer."""

    def __init__(self, world, repartitioner):
        connection = SimpleNamespace(options=SimpleNamespace(attempt_timeout_ms=0))
        super().__init__(connection, world.core, repartitioner.run)
        self._world, self._stream = world, SimpleNamespace(write=world.write)

    async def run_until_asleep(self):
        with patch.object(sender, "time", SimpleNamespace(monotonic=lambda: self._world.now_s)):
            await self._write_all()

    async def _open_producer(self):
        self._world.producers += 1
        self._core.on_identity(self._world.producers, 0)

    def _expect_answer(self, now_s):
        pass


class World:
    def __init__(self, random, reached, **options):
        self.draw, self.reached = random, reached
        self.core = ProducerCore(
            ProducerOptions(delivery_timeout_ms=TIMEOUT_S * 1000, **options), self.draw.random
        )
        self.core.on_outdated = lambda error: self.learn(error.metadata["topic"])
        choice = PartitionChoice(SimpleNamespace(random=self.draw.random), None)
        self.writer = Writer(self, Repartitioner(self.core, choice))
        self.log, self.known, self.all_counts = Log(), {}, defaultdict(set)
        self.previous, self.stale_share, self.key_count = {}, 0, 30
        for topic in TOPIC_IDS:
            self.learn(topic)
        self.now_s, self.producers = 0.0, 0
        self.network, self.ghosts, self.sent = deque(), [], []
        self.rejected = set()  # the records of batches that the log has refused for good
        self.unflushed = []

    def learn(self, topic):
        if topic in self.known and self.known[topic] != self.log.counts[topic]:
            self.previous[topic] = self.known[topic]
        self.known[topic] = PartitionCount.of(Layout(TOPIC_IDS[topic], self.log.counts[topic]))
        self.all_counts[topic].add(self.log.counts[topic])

    def count_of(self, topic):
        """Return a partition count for a record. A call that has waited may still have the previous one."""
        is_stale = self.draw.random() < self.stale_share
        return self.previous.get(topic, self.known[topic]) if is_stale else self.known[topic]

    def add(self, kind="keyed"):
        draw, core = self.draw, self.core
        topic, number = draw.choice("aab"), len(self.sent)
        count, key = self.count_of(topic), b"%d" % draw.randrange(self.key_count)
        value = draw.choice([None, b"", b"v" * 150, b"%d" % number, b"%d" % number])
        headers = draw.choice([(), (), (("n", b"%d" % number),)])
        if kind in ("values", "columns"):
            (self.add_values if kind == "values" else self.add_columns)(topic, value or b"", key)
            return
        key = key if kind in ("keyed", "partitioned") else draw.choice([None, key])
        slot = count.pinned[draw.randrange(count)]
        partitions = {int(slot)}
        size = buffered_size(core.options.check_size(value, key, headers), headers)
        if kind == "partitioned":  # as with tracing, or a partitioner of the user's
            slot, partitions = count.chosen[partition_of_key(key, count)], set()
        if kind in ("batched", "guarded", "partitioned"):
            end = len(self.log.records[topic, slot]) if kind == "guarded" else None
            placed = core.records.add(topic, slot, value, key, headers, number, self.now_s, end)
        else:
            if kind == "keyed":
                slot, partitions = count, set()
            elif kind == "keyless":
                slot, key, partitions = count.chosen[int(slot)], None, set(range(100))
            placed = core.records.add_mixed(topic, slot, value, key, headers, number, size, self.now_s)
        self.accept(topic, Record(value, key, headers, number), partitions, *placed)

    def add_values(self, topic, value, _key):
        """Add a batch as send_many() does. Its values share a timestamp, so only one can have a number."""
        count, number = self.known[topic], len(self.sent)
        slot = count.pinned[self.draw.randrange(count)]
        batch = self.core.records.add_values(topic, slot, [value], len(value), number, self.now_s)
        self.accept(topic, Record(value, None, (), number), {int(slot)}, batch, 0)

    def add_columns(self, topic, value, key):
        """Add a batch as send_frame() does."""
        count, values = self.count_of(topic), [value, b"w", b"x"][: self.draw.randint(1, 3)]
        numbers = list(range(len(self.sent), len(self.sent) + len(values)))
        size = sum(buffered_size(len(each) + len(key), ()) for each in values)
        columns = Columns(values, [key] * len(values), numbers, size)
        batch = self.core.records.add_columns(
            topic, count.chosen[partition_of_key(key, count)], columns, self.now_s
        )
        for position, (each, number) in enumerate(zip(values, numbers, strict=True)):
            self.accept(topic, Record(each, key, (), number), set(), batch, position)

    def accept(self, topic, record, partitions, batch, position):
        self.sent.append(Sent(topic, record, partitions, Delivery(batch, position)))
        self.unflushed.append(self.sent[-1].delivery)

    async def write(self, raw):
        request = ProduceRequest.FromString(raw)
        self.network.append(request)
        return True

    async def send(self):
        self.now_s = max(self.now_s, self.core.backoff.not_before_s)
        await self.writer.run_until_asleep()
        assert self.core.records.idle or self.network, (
            "the writer sleeps with records, and no response will wake it"
        )
        before = len(self.network), self.producers
        await self.writer.run_until_asleep()
        assert (len(self.network), self.producers) == before, (
            "the writer sleeps although it has something to do"
        )

    def serve(self, request, fault=""):
        """Return the response. A fault hits one batch, or all if it is not the state machine's."""
        is_packed = request.HasField("packed")
        batches = list(topic_batches(request.packed) if is_packed else request.batches)
        invalid = [self.log.why_invalid(each) for each in batches]
        is_atomic = is_packed and not any(invalid) and self.draw.random() < 0.9
        response = ProduceResponse(correlation=request.correlation)
        victim, before = self.draw.randrange(len(batches)), copy.copy(self.log)
        before.records, before.recent = self.log.records.copy(), self.log.recent.copy()
        if fault in ("NO_LEADER", "OUTCOME_UNKNOWN"):
            response.results.extend([refusal(fault)] * len(batches))
            return response
        for number, batch in enumerate(batches):
            if fault in ("BUSY", "BAD_BATCH") and number == victim:
                result = refusal(fault)
            else:
                result = invalid[number] or self.log.append(batch)
            if result.failure.reason in ("BAD_BATCH", "GUARD_FAILED", "BATCH_TOO_LARGE"):
                self.rejected.update(map(number_of, decode_batch(batch.header, batch.body).records()))
            if is_atomic and result.HasField("failure"):
                self.log, skipped = before, refusal("BUSY")
                skipped.is_skipped = True
                del response.results[:]
                response.results.extend([result if at == number else skipped for at in range(len(batches))])
                self.reached["a skipped batch"] += 1
                return response
            response.results.append(result)
        if fault == "APPLIED_UNKNOWN":
            del response.results[:]
            response.results.extend([refusal("OUTCOME_UNKNOWN")] * len(batches))
        elif is_atomic and not any(each.duplicate for each in response.results):
            response.base_offsets.extend([each.base_offset for each in response.results])
            del response.results[1:]
        return response

    def answer(self, fault=""):
        if self.network:
            self.core.on_response(self.serve(self.network.popleft(), fault), self.now_s, "n1")

    def change_leader(self):
        lost, self.network = list(self.network), deque()
        applied = self.draw.randint(0, len(lost))
        for request in lost[:applied]:
            self.serve(request)
        self.ghosts += lost[applied:]
        self.core.on_lost(errors.Unavailable("connection lost"), self.now_s)

    async def run(self):
        draw = self.draw
        kinds = {kind: weight * draw.choice([1, 1, 1, 20]) for kind, weight in WEIGHTS.items()}
        bursts, faults = draw.choice([[1, 3, 8, 8, 30], [1, 3, 8, 8, 30], [1, 2]]), draw.choice([1, 1, 4])
        actions = {"add": 20, "send": 30, "answer": 36, "fault": 4 * faults, "leader": 3 * faults, "ghost": 2}
        actions |= {"age": draw.choice([0, 0, 2]), "lose parts": draw.choice([0, 4])}
        actions |= {"wait": draw.choice([0, 0, 2]), "expire": 2, "grow": 1, "limit": draw.choice([0, 2, 6])}
        self.stale_share, self.key_count = draw.choice([0, 0, 0.3]), draw.choice([3, 30])
        flushes_often = draw.random() < 0.7  # over more steps, a true error can hide a false one
        for action in draw.choices(list(actions), list(actions.values()), k=120):
            if action == "add":
                for kind in draw.choices(list(kinds), list(kinds.values()), k=draw.choice(bursts)):
                    self.add(kind)
            else:
                await self.act(action)
            assert self.core.records.pending_count() == sum(
                count for _, _, count in self.core.records.pending()
            )
            self.core._check()  # also after records were added
            if flushes_often:
                self.flush()
        await self.finish()
        self.flush()
        self.check()

    async def act(self, action):
        draw = self.draw
        if action == "send":
            await self.send()
        elif action == "answer":
            self.answer()
        elif action == "fault":
            self.answer(draw.choice(["BUSY", "BAD_BATCH", "NO_LEADER", "OUTCOME_UNKNOWN", "APPLIED_UNKNOWN"]))
        elif action == "leader":
            self.change_leader()
        elif action == "ghost" and self.ghosts:
            self.serve(self.ghosts.pop(draw.randrange(len(self.ghosts))))
        elif action in ("wait", "expire"):
            self.now_s += draw.choice([1, 60]) if action == "wait" else 0
            self.core.expire(self.now_s)
        elif action == "grow":
            self.log.counts[topic := draw.choice("ab")] += 1
            if draw.random() < 0.5:
                self.learn(topic)
        elif action == "lose parts":
            await self.lose_parts()
        elif action == "age":
            self.age()
        elif action == "limit":
            self.log.limits[draw.choice("ab")] = draw.choice([0, 100, 100])

    async def lose_parts(self):
        """Let a lowered limit divide the next batches, and let their other parts time out in doubt."""
        await self.drain()
        self.flush()
        self.log.limits |= dict.fromkeys(TOPIC_IDS, 100)
        for _ in range(6):
            self.add()
        for fault in "", "APPLIED_UNKNOWN":
            await self.send()
            self.answer(fault)
        self.now_s += TIMEOUT_S
        self.core.expire(self.now_s)

    def age(self):
        """Let the idle partitions be near the end of their sequence numbers, as after billions of records."""
        for place, stream in self.core.streams.known.items():
            if stream.identity and stream.next_sequence and not stream.has_work and not self.network:
                stream.next_sequence = max(stream.next_sequence, MAX_SEQUENCE - self.draw.randrange(10))
                self.log.recent[stream.identity.producer_id, place] += ((stream.next_sequence, 0, 0),)

    def flush(self):
        """Check what flush() would report now."""
        count, causes = self.core.undelivered.take()
        failed = [error for each in self.unflushed if each.done and (error := error_of(each))]
        self.unflushed = [each for each in self.unflushed if not each.done]
        assert count == len(failed), "flush() must report each failed record once"
        is_unknown = any(each.outcome_unknown for each in failed)
        assert errors.DeliveryFailed(count, causes).outcome_unknown == is_unknown, "flush() denies a doubt"
        if count <= min(10, undelivered.MAX_FAILED_KEPT):
            assert set(map(str, causes)) == set(map(str, failed)), "flush() must report each error"

    async def drain(self):
        for _ in range(2000):
            await self.send()
            if self.core.records.idle:
                break
            self.answer()
        assert (
            self.core.records.idle,
            self.core.records.buffered_bytes,
            self.core.records.pending_count(),
        ) == (True, 0, 0)

    async def finish(self):
        await self.drain()
        for ghost in self.ghosts:
            self.serve(ghost)

    def check(self):
        stored = [number_of(each) for records in self.log.records.values() for each in records]
        assert len(stored) == len(set(stored)), "a record is stored twice"
        offsets = defaultdict(list)
        for sent in self.sent:
            assert sent.delivery.done
            try:
                result = sent.delivery.result()
            except errors.QuorumlogError as error:
                self.check_failure(number_of(sent.record), error, stored)
                continue
            assert self.log.records[result.topic, result.partition][result.offset] == sent.record
            assert result.topic == sent.topic
            counts = self.all_counts[sent.topic]
            assert result.partition in (
                sent.partitions or {partition_of_key(sent.record.key, n) for n in counts}
            )
            # When partitions are added, only the records of one key keep their order.
            if len(counts) == 1 or not sent.partitions:
                key = sent.record.key if len(counts) > 1 else None
                offsets[result.topic, result.partition, key].append(result.offset)
        assert all(each == sorted(each) for each in offsets.values()), "records have changed their order"

    def check_failure(self, number, error, stored):
        if not error.outcome_unknown:
            assert number not in stored
        if not isinstance(error, errors.DeliveryTimeout | errors.OutcomeUnknown):
            assert number in self.rejected, "the refusal of another batch has failed it"


def play(random, reached):
    asyncio.run(World(random, reached, **random.choice(OPTIONS)).run())


THRESHOLDS = write_paths.THRESHOLDS | {"client.producer.undelivered.MAX_FAILED_KEPT": (1, 3)}
PATHS = {
    **write_paths.COMMON,
    **write_paths.SCHEDULED,
    "a skipped batch": None,
    "a divided batch has a refused part and one in doubt": Path(
        undelivered.Undelivered,
        "add",
        before=lambda _, batch: len({x.error.outcome_unknown for x in batch.leaves() if x.error}) == 2,
    ),
    "sequence numbers run out": Path(
        PartitionStream,
        "renew_before_overflow",
        before=lambda x: x.identity,
        after=lambda _, x: not x.identity,
    ),
}
MODEL = Model("producer_core", play, THRESHOLDS, PATHS, gate_runs=200)
