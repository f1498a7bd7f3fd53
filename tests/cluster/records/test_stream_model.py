"""A generated pipelined stream gives the same responses and log as its requests sent one at a time."""

import random

import grpc
import pytest

from quorumlog.proto.records_pb2 import ProduceRecordsRequest
from tests.support.records import TIMEOUT_S, info_of, positions, write
from tests.support.seeds import seed_for

PARTITIONS = {"one": 1, "three": 3, "limited": 2}
RECORD_BYTES_MAX = 500  # in "limited"
REQUESTS = 250


class World:
    """Topics and producers, which a generated request names by their roles."""

    def __init__(self, nodes, records):
        self.records = records
        self.topics = {name: nodes.topic(name, count) for name, count in PARTITIONS.items()}
        nodes.client().alter_topic(self.topics["limited"], max_record_bytes=RECORD_BYTES_MAX)
        self.producers = {b"a": records.open(), b"b": records.open()}

    def bound(self, generated, **fields):
        request = ProduceRecordsRequest(**fields)
        request.MergeFrom(generated)
        request.topic = self.topics.get(request.topic, request.topic)
        request.producer_id = self.producers.get(request.producer_id, request.producer_id)
        return request

    def call(self, request):
        try:
            return result_of(self.records.stub.Produce(self.bound(request), timeout=TIMEOUT_S))
        except grpc.RpcError as error:
            return refusal_of(error)

    def stream(self, requests):
        """Return each request's outcome, and all tokens. After a refusal, a new stream has the later ones."""
        outcomes, tokens = [], set()
        while rest := requests[len(outcomes) :]:
            sent = [self.bound(rest[0], pipelined=True), *map(self.bound, rest[1:])]
            try:
                for response in self.records.stub.ProduceStream(iter(sent), timeout=TIMEOUT_S):
                    outcomes.append(result_of(response))
                    tokens.add(response.token)
            except grpc.RpcError as error:
                outcomes.append(refusal_of(error))
        return outcomes, tokens

    def log(self):
        return {
            (name, partition): self.records.read(topic, partition=partition)
            for name, topic in self.topics.items()
            for partition in range(PARTITIONS[name])
        }


def result_of(response):
    return "OK", positions(response), response.duplicate, bool(response.producer_id)


def refusal_of(error):
    info = info_of(error)
    return error.code(), info.reason, info.metadata.get("expected"), info.metadata.get("actual")


class Generator:
    """Makes mostly valid requests, from the outcomes that the earlier ones had."""

    def __init__(self, dice):
        self.dice = dice
        self.producer = b""
        self.stored = {b"a": [], b"b": []}
        self.ends = {}

    def note(self, request, outcome):
        if outcome[0] == "OK" and not outcome[2]:
            self.stored.get(request.producer_id, []).append(request)
            self.ends.update({(request.topic, partition): offset + 1 for partition, offset in outcome[1]})

    def request(self):
        dice = self.dice
        if dice.random() < 0.06:
            self.producer = dice.choice([b"", b"a", b"b"])
        if self.stored.get(self.producer) and dice.random() < 0.06:
            return dice.choice(self.stored[self.producer][-2:])
        if dice.random() < 0.01:
            return write("", open_producer=True)
        topic, is_keyed = dice.choice(list(PARTITIONS)), dice.random() < 0.5
        request = write(topic, *(self.record(is_keyed) for _ in range(dice.choice([1, 1, 2, 9]))))
        if not is_keyed:
            request.partition = dice.randrange(PARTITIONS[topic])
            if dice.random() < 0.1:
                request.expected_end_offset = self.ends.get((topic, request.partition), 0)
        if self.producer:
            request.producer_id, request.sequence = self.producer, len(self.stored[self.producer]) + 1
        if dice.random() < 0.06:
            request.MergeFrom(self.mistake(request))
        return request

    def record(self, is_keyed):
        dice = self.dice
        return {
            "key": dice.randbytes(dice.randrange(3)) if is_keyed else None,
            "value": dice.choices([None, b"", dice.randbytes(20), bytes(70_000)], [20, 20, 200, 1])[0],
            "headers": [{"name": "h", "value": dice.randbytes(2)}] * dice.choice([0, 0, 2]),
            "timestamp_ms": dice.choice([0, -(2**62), 2**62 - 1, dice.randrange(2**41)]),
        }

    def mistake(self, request):
        return self.dice.choice(
            [
                write("missing"),
                write("", partition=7),
                write("", partition=0, expected_end_offset=10**6),
                write("", sequence=request.sequence + 1),
                write("", sequence=max(1, request.sequence - 1)),
                write("", producer_id=b"invented"),
                write("", open_producer=True),
                write("", {"timestamp_ms": 2**63 - 1}),
                write("limited", bytes(RECORD_BYTES_MAX + 1), partition=0),
            ]
        )


@pytest.mark.parametrize("node", ["leader", "follower"])
def test_a_stream_equals_its_requests_one_at_a_time(nodes, leader, follower, node):
    generator = Generator(random.Random(seed_for(f"stream model {node}")))
    model, streamed = World(nodes, leader), World(nodes, leader if node == "leader" else follower)
    requests, expected = [], []
    for _ in range(REQUESTS):
        requests.append(generator.request())
        expected.append(model.call(requests[-1]))
        generator.note(requests[-1], expected[-1])
    outcomes, tokens = streamed.stream(requests)
    assert outcomes == expected
    assert streamed.log() == model.log()
    stored = sum(each[0] == "OK" and not any(each[2:]) for each in expected)
    assert REQUESTS / 2 < stored < REQUESTS
    assert len(tokens) < stored, "no requests were replicated together"
