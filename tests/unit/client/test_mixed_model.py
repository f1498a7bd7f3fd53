"""Mixed batches and packed requests against a model of the log, through faults and leaders of both kinds."""

import asyncio
import copy
import random
from collections import Counter, defaultdict, deque
from dataclasses import dataclass
from types import SimpleNamespace

import pytest

from quorumlog.client.base import errors
from quorumlog.client.connection.layout import Layout, PartitionCount
from quorumlog.client.producer.batch import buffered_size
from quorumlog.client.producer.core import ProducerCore, ProducerOptions
from quorumlog.client.producer.deliveries import Delivery
from quorumlog.client.producer.partitioner import PartitionChoice
from quorumlog.client.producer.repartition import Repartitioner
from quorumlog.client.producer.stream import WINDOW
from quorumlog.proto.batch import Record, decode_batch
from quorumlog.proto.packed import topic_batches
from quorumlog.proto.partitioning import partition_of_key
from quorumlog.proto.service_pb2 import Failure, ProduceRequest, ProduceResponse, ProduceResult
from tests.support.seeds import seed_for

TIMEOUT_S = 100
TOPIC_IDS = {"a": 1, "b": 2}


def refusal(reason, **metadata):
    return ProduceResult(failure=Failure(reason=reason, metadata={k: str(v) for k, v in metadata.items()}))


def number_of(record):
    return record.timestamp_ms  # a tombstone without a key has nothing else


class Log:
    """What the leader and the state machine do with a batch."""

    def __init__(self):
        self.counts = {"a": 12, "b": 2}
        self.records = defaultdict(tuple)
        self.recent = defaultdict(tuple)  # sequence, count and offset, by producer and partition

    def why_outdated(self, batch):
        if 0 < batch.partition_count < (count := self.counts[batch.topic]):
            return refusal("TOPIC_REPLACED", topic=batch.topic, topic_id=batch.topic_id, partitions=count)
        return None

    def append(self, batch):
        header, place = batch.header, (batch.topic, batch.partition)
        offset, recent = len(self.records[place]), self.recent[header.producer_id, place]
        for sequence, count, first in recent if header.producer_id else ():
            if (sequence, count) == (header.sequence, header.count):
                return ProduceResult(base_offset=first, duplicate=True)
        if batch.HasField("expected_end") and batch.expected_end != offset:
            return refusal("GUARD_FAILED", expected=batch.expected_end, actual=offset)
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


class World:
    def __init__(self, seed, **options):
        self.draw = random.Random(seed)
        self.core = ProducerCore(
            ProducerOptions(delivery_timeout_ms=TIMEOUT_S * 1000, **options), self.draw.random
        )
        self.core.on_outdated = lambda error: self.learn(error.metadata["topic"])
        choice = PartitionChoice(SimpleNamespace(random=self.draw.random), None)
        self.repartitioner = Repartitioner(self.core, choice)
        self.log, self.known, self.all_counts = Log(), {}, defaultdict(set)
        for topic in TOPIC_IDS:
            self.learn(topic)
        self.now_s, self.is_old_leader, self.producers = 0.0, False, 0
        self.network, self.ghosts, self.sent = deque(), [], []
        self.rejected = set()  # the records of batches that the log has refused for good
        self.seen = Counter()

    def learn(self, topic):
        self.known[topic] = PartitionCount.of(Layout(TOPIC_IDS[topic], self.log.counts[topic]))
        self.all_counts[topic].add(self.log.counts[topic])

    def add(self):
        draw, core = self.draw, self.core
        topic, number = draw.choice("aab"), len(self.sent)
        count, key = self.known[topic], b"%d" % draw.randrange(30)
        value = draw.choice([None, b"", b"v" * 150, b"%d" % number, b"%d" % number])
        headers = draw.choice([(), (), (("n", b"%d" % number),)])
        kind = draw.choices(["keyed", "pinned", "keyless", "batched", "guarded"], [30, 4, 4, 1, 1])[0]
        key = key if kind == "keyed" else draw.choice([None, key])
        slot = count.pinned[draw.randrange(count)]
        partitions = {int(slot)}
        size = buffered_size(core.check_size(value, key, headers), headers)
        if kind in ("batched", "guarded"):
            end = len(self.log.records[topic, slot]) if kind == "guarded" else None
            placed = core.add(topic, slot, value, key, headers, number, self.now_s, end)
        else:
            if kind == "keyed":
                slot, partitions = count, set()
            elif kind == "keyless":
                slot, key, partitions = count.chosen[int(slot)], None, set(range(100))
            placed = core.add_mixed(topic, slot, value, key, headers, number, size, self.now_s)
        self.sent.append(Sent(topic, Record(value, key, headers, number), partitions, Delivery(*placed)))

    async def send(self):
        core = self.core
        self.now_s = max(self.now_s, core.not_before_s)
        while not core.idle:
            if core.changed_topics and await self.repartitioner.run():
                continue
            if (raw := core.next_request(self.now_s)) is not None:
                request = ProduceRequest.FromString(raw)
                assert not (self.is_old_leader and request.HasField("packed"))
                self.network.append(request)
                self.seen["mixed"] += not core.in_flight[-1].batches
            elif core.needs_identity:
                self.producers += 1
                core.on_identity(self.producers, 0)
            else:
                break

    def serve(self, request, fault=""):
        """Return the response. A fault hits one batch, or all if it is not the state machine's."""
        is_packed = request.HasField("packed")
        batches = list(topic_batches(request.packed) if is_packed else request.batches)
        outdated = [self.log.why_outdated(each) for each in batches]
        is_atomic = is_packed and not any(outdated) and self.draw.random() < 0.9
        response = ProduceResponse(correlation=request.correlation, accepts_packed=not self.is_old_leader)
        victim, before = self.draw.randrange(len(batches)), copy.copy(self.log)
        before.records, before.recent = self.log.records.copy(), self.log.recent.copy()
        if fault in ("NO_LEADER", "OUTCOME_UNKNOWN"):
            response.results.extend([refusal(fault)] * len(batches))
            return response
        for number, batch in enumerate(batches):
            if fault in ("BUSY", "BAD_BATCH") and number == victim:
                result = refusal(fault)
            else:
                result = outdated[number] or self.log.append(batch)
            if result.failure.reason in ("BAD_BATCH", "GUARD_FAILED"):
                self.rejected.update(map(number_of, decode_batch(batch.header, batch.body).records()))
            if is_atomic and result.HasField("failure"):
                self.log, skipped = before, refusal("BUSY")
                skipped.is_skipped = True
                del response.results[:]
                response.results.extend([result if at == number else skipped for at in range(len(batches))])
                self.seen["skipped"] += 1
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
        self.seen["lost mixed"] += any(not each.batches for each in self.core.in_flight)
        self.core.on_lost(errors.Unavailable("connection lost"), self.now_s)
        self.is_old_leader = self.draw.random() < 0.2

    async def step(self, *, times_out):
        draw = self.draw
        action = draw.choices(
            ["add", "send", "answer", "fault", "leader", "ghost", "wait", "grow"], [20, 30, 36, 4, 3, 2, 2, 1]
        )[0]
        if action == "add":
            for _ in range(draw.choice([1, 3, 8, 8, 30])):
                self.add()
        elif action == "send":
            await self.send()
        elif action == "answer":
            self.answer()
        elif action == "fault":
            self.answer(draw.choice(["BUSY", "BAD_BATCH", "NO_LEADER", "OUTCOME_UNKNOWN", "APPLIED_UNKNOWN"]))
        elif action == "leader":
            self.change_leader()
        elif action == "ghost" and self.ghosts:
            self.serve(self.ghosts.pop(draw.randrange(len(self.ghosts))))
        elif action == "wait":
            self.now_s += draw.choice([1, 60]) if times_out else 0
            self.core.expire(self.now_s)
        elif action == "grow":
            self.log.counts[topic := draw.choice("ab")] += 1
            if draw.random() < 0.5:
                self.learn(topic)
        assert self.core.pending_count() == sum(count for _, _, count in self.core.pending())

    async def finish(self):
        for _ in range(2000):
            await self.send()
            if self.core.idle:
                break
            self.answer()
        assert (self.core.idle, self.core.buffered_bytes, self.core.pending_count()) == (True, 0, 0)
        for ghost in self.ghosts:
            self.serve(ghost)

    def check(self):
        stored = [number_of(each) for records in self.log.records.values() for each in records]
        assert len(stored) == len(set(stored)), "a record is stored twice"
        failed, offsets = self.core.take_undelivered()[0], defaultdict(list)
        for sent in self.sent:
            assert sent.delivery.done
            try:
                result = sent.delivery.result()
            except errors.QuorumlogError as error:
                failed -= 1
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
        assert all(each == sorted(each) for each in offsets.values())
        assert failed == 0, "flush() must report each failed record once"

    def check_failure(self, number, error, stored):
        if not error.outcome_unknown:
            assert number not in stored
        if not isinstance(error, errors.DeliveryTimeout | errors.OutcomeUnknown):
            assert number in self.rejected, "the refusal of another batch has failed it"


async def warm_world():
    """Return a world whose producer has an id, and knows that the leader accepts packed requests."""
    world = World(0)
    world.add()
    await world.finish()
    return world


def add_pinned(world, partitions):
    for each in partitions:
        world.core.add_mixed("a", world.known["a"].pinned[each], b"v", None, (), 0, 65, world.now_s)


async def test_a_record_is_sent_at_once_beside_a_few_batches_of_other_partitions():
    world = await warm_world()
    for partitions in (0, 1), (2,), (3, 4):
        add_pinned(world, partitions)
        await world.send()
    assert [len(each.batches or each.packed.partitions) for each in world.network] == [2, 1, 2]


async def test_behind_many_batches_the_waiting_records_share_one_request():
    world = await warm_world()
    for partitions in range(8), (8,), (9, 0):
        add_pinned(world, partitions)
        await world.send()
    assert len(world.network) == 1
    world.answer()
    await world.send()
    assert [list(each.packed.partitions) for each in world.network] == [[8, 9, 0]]


async def test_a_guarded_record_does_not_fail_because_the_one_before_it_was_skipped():
    world = await warm_world()
    end = len(world.log.records["a", 0])
    add_pinned(world, [0, 1])
    await world.send()
    guarded = Delivery(*world.core.add("a", world.known["a"].pinned[0], b"g", None, (), 0, 0.0, end + 1))
    await world.send()
    skipped = refusal("BUSY")
    skipped.is_skipped = True
    correlation = world.network.popleft().correlation
    world.core.on_response(
        ProduceResponse(correlation=correlation, results=[skipped, refusal("BAD_BATCH")]), 0.0, ""
    )
    await world.finish()
    assert guarded.result().offset == end + 1


async def test_a_record_that_was_split_off_keeps_its_own_deadline():
    world = await warm_world()
    add_pinned(world, [0])
    world.now_s += TIMEOUT_S - 1
    add_pinned(world, [1])
    assert world.core.next_event_s(world.now_s) == world.now_s + 1
    world.core.expire(world.now_s + 1)
    assert list(world.core.pending()) == [("a", 1, 1)]
    count, (error,) = world.core.take_undelivered()
    assert (count, type(error), error.outcome_unknown) == (1, errors.DeliveryTimeout, False)


OPTIONS = {
    "default": {},
    "small batches": {"max_batch_size": 1500},
    "compressed": {"compression_type": "lz4"},
    "not idempotent": {"enable_idempotence": False},
}


@pytest.mark.parametrize("options", OPTIONS)
def test_every_record_is_stored_once_in_order_and_gets_its_true_outcome(options):
    async def run(seed):
        world = World(seed, **OPTIONS[options])
        for _ in range(120):
            await world.step(times_out=seed % 3 == 0)
        await world.finish()
        world.check()
        return world.seen

    seen = sum((asyncio.run(run(seed_for("mixed") + number)) for number in range(40)), Counter())
    assert seen["mixed"] > 20
    assert seen["skipped"]
    assert seen["lost mixed"]
