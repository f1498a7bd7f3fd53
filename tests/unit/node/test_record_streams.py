"""Groups of a pipelined Records stream, when responses get lost and attempts meet."""

import asyncio

import pytest

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.service.records.appender import Appender
from quorumlog.node.service.records.chains import Chains
from quorumlog.node.service.records.sequencing import producer_id_of
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.methods import Method
from quorumlog.proto.partitioning import partition_of_key
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest, ProduceRecordsResponse
from quorumlog.proto.records_pb2_grpc import RecordsStub
from quorumlog.raft.base.errors import Busy, NoSpace, OutcomeUnknown
from quorumlog.raft.base.proposal import Proposal
from tests.support.node.streams import ScriptedStream
from tests.support.records import TIMEOUT_S, positions, write
from tests.support.waiting import until

TOPICS = "first", "second"


class Site:
    """A leader with two topics, and the node that serves the streams."""

    def __init__(self, leader, node):
        self.leader, self.node = leader, node
        self.stub = RecordsStub(leader.channel)

    async def requests(self, count, *, is_sequenced=True, topics=TOPICS):
        requests = [write(topics[n % len(topics)], b"%d" % n, pipelined=True) for n in range(count)]
        if is_sequenced:
            opened = await self.leader.log.OpenProducer(service_pb2.OpenProducerRequest())
            producer_id = producer_id_of(opened.producer_id, b"")
            for sequence, request in enumerate(requests, 1):
                request.producer_id, request.sequence = producer_id, sequence
        return requests

    def start(self, stream):
        return asyncio.ensure_future(stream.run(self.node, Method.RECORDS_PRODUCE_STREAM))

    async def stream(self, requests):
        stream = ScriptedStream(*requests, None)
        return await self.start(stream), list(map(ProduceRecordsResponse.FromString, stream.responses))

    async def stored(self):
        """Return the positions of all records, in the order of their values."""
        records = []
        for topic in self.leader.raft_group.machine.topics:
            for partition in range(len(topic.partitions)):
                request = ConsumeRecordsRequest(topic=topic.name, partition=partition)
                records += (await self.stub.Consume(request)).records
        records.sort(key=lambda each: int(each.value))
        assert [int(each.value) for each in records] == list(range(len(records)))
        return [[(each.partition, each.offset)] for each in records]

    async def grow(self, topic):
        await self.leader.topics.AddPartitions(
            service_pb2.AddPartitionsRequest(name=topic, partitions=5, force=True)
        )


@pytest.fixture(params=["leader", "follower"])
async def site(request, start_node):
    leader = node = await start_node("n1")
    if request.param == "follower":
        node = await start_node("n2", leads=False)
        node.follow(leader)
    for topic in TOPICS:
        await leader.create(topic, 3)
    return Site(leader, node)


def lose_a_groups_response(monkeypatch, *, stores=None, then=None):
    """The leader stores the first `stores` requests of the next group, and cannot say so."""
    append = Appender.append

    async def failing(self, raws, call, left_s):
        if len(raws) == 1:
            return await append(self, raws, call, left_s)
        monkeypatch.setattr(Appender, "append", append)
        if stores != 0:
            await append(self, raws[:stores], call, left_s)
        if then is not None:
            await then()
        raise OutcomeUnknown("the leader has failed")

    monkeypatch.setattr(Appender, "append", failing)


async def test_only_a_pipelined_stream_shares_entries(site):
    requests = await site.requests(20, is_sequenced=False)
    requests[0].pipelined = False
    _, singly = await site.stream(requests[:5])
    _, together = await site.stream(requests[5:])
    assert [len({each.token for each in responses}) for responses in (singly, together)] == [5, 2]
    assert list(map(positions, singly + together)) == await site.stored()


@pytest.mark.parametrize("stores", [0, 1, 7, None])
async def test_a_stream_with_a_producer_recovers_the_positions_of_a_lost_response(site, monkeypatch, stores):
    lose_a_groups_response(monkeypatch, stores=stores)
    ending, responses = await site.stream(await site.requests(20))
    assert (ending, len(responses)) == ("OK", 20)
    assert list(map(positions, responses)) == await site.stored()


@pytest.mark.parametrize(("grown", "expected"), [("second", ("OK", 20)), ("first", ("OUTCOME_UNKNOWN", 1))])
async def test_recovered_positions_are_never_guessed_after_a_topic_has_grown(
    site, monkeypatch, grown, expected
):
    lose_a_groups_response(monkeypatch, then=lambda: site.grow(grown))
    ending, responses = await site.stream(await site.requests(20))
    assert (ending, len(responses)) == expected
    assert list(map(positions, responses)) == (await site.stored())[: len(responses)]


@pytest.mark.parametrize("topic", ["first", "second"])
async def test_a_lost_response_stays_unknown_after_a_topic_is_deleted(site, monkeypatch, topic):
    deletion = service_pb2.DeleteTopicRequest(name=topic)
    lose_a_groups_response(monkeypatch, then=lambda: site.leader.topics.DeleteTopic(deletion))
    ending, responses = await site.stream(await site.requests(20))
    assert (ending, len(responses)) == ("OUTCOME_UNKNOWN", 1)


async def test_two_records_that_would_swap_partitions_in_a_grown_topic_get_no_positions(site, monkeypatch):
    keys = {(partition_of_key(key, 3), partition_of_key(key, 5)): key for key in map(bytes, range(200))}
    requests = await site.requests(4, topics=["first"] * 3 + ["second"])
    requests[1].records[0].key, requests[2].records[0].key = keys[0, 1], keys[1, 0]
    lose_a_groups_response(monkeypatch, then=lambda: site.grow("first"))
    ending, responses = await site.stream(requests)
    assert (ending, len(responses)) == ("OUTCOME_UNKNOWN", 1)


async def test_a_group_without_a_producer_is_never_repeated(site, monkeypatch):
    lose_a_groups_response(monkeypatch)
    ending, responses = await site.stream(await site.requests(300, is_sequenced=False))
    assert (ending, len(responses), len(await site.stored())) == ("OUTCOME_UNKNOWN", 1, 257)


async def test_the_refusal_of_a_repeated_request_does_not_deny_its_first_attempt(site, monkeypatch):
    async def fill_disk():
        site.leader.engine.failures += [NoSpace("full") for _ in range(10)]

    lose_a_groups_response(monkeypatch, stores=3, then=fill_disk)
    ending, responses = await site.stream(await site.requests(10))
    site.leader.engine.failures.clear()
    assert (ending, len(responses)) == ("OUTCOME_UNKNOWN", 4)


@pytest.mark.parametrize("count", [3, 20])  # the first request is stored alone
async def test_a_retry_of_a_groups_last_request_gets_its_own_positions(site, count):
    requests = await site.requests(count)
    _, responses = await site.stream(requests)
    await site.grow(requests[-1].topic)
    requests[-1].pipelined = False
    again = await site.stub.Produce(requests[-1])
    assert (again.positions, again.token, again.duplicate) == (
        responses[-1].positions,
        responses[-1].token,
        True,
    )


async def test_a_group_that_meets_an_earlier_attempt_in_flight_loses_nothing(site):
    requests = await site.requests(10)
    stream = ScriptedStream(requests[0])
    running = site.start(stream)
    await until(lambda: stream.responses)
    site.leader.engine.hold()
    earlier = site.stub.Produce(requests[1])
    await until(lambda: site.leader.engine.waiting_count == 1)
    earlier.cancel()
    stream.send(*requests[1:], None)
    await until(lambda: site.leader.engine.waiting_count == 2)
    site.leader.engine.release()
    assert (await running, len(await site.stored())) == ("OK", 10)


async def test_nothing_of_a_producer_can_be_applied_before_its_chain(node, monkeypatch):
    submitted = []
    monkeypatch.setattr(node.engine, "submit", lambda *arguments: submitted.append(arguments))
    chains, chain = Chains(node.raft_group), Proposal(b"", owner="first", command_count=2)
    chains.begin(1, chain, 1.0)
    chains.begin(1, Proposal(b"", owner="second"), 1.0)
    with pytest.raises(Busy):
        chains.begin(1, chain, 1.0)
    assert [proposal.owner for proposal, _, _ in submitted] == ["first", "first"]
    assert chains.may_start(2)
    node.engine.applied_index -= 1
    for _, _, resolve in submitted:
        resolve(OutcomeUnknown("it has timed out"))
    assert not chains.may_start(1)
    node.engine.applied_index += 1
    assert chains.may_start(1)
    node.engine.lose_leader()
    assert not chains.may_start(1)


async def test_a_malformed_request_is_refused_after_the_earlier_responses(site):
    requests = await site.requests(9, is_sequenced=False)
    ending, responses = await site.stream([*requests[:5], b"\xff", *requests[5:]])
    assert (ending, len(responses), len(await site.stored())) == ("BAD_REQUEST", 5, 5)


async def test_requests_that_exceed_a_limit_only_together_are_stored(start_node):
    node = await start_node(limits__batch_bytes="1000", limits__record_bytes="500")
    await node.create("first")
    ending, responses = await Site(node, node).stream([write("first", bytes(400), pipelined=True)] * 20)
    assert (ending, list(map(positions, responses))) == ("OK", [[(0, offset)] for offset in range(20)])


async def test_each_request_of_a_group_counts_against_the_quota(site):
    quota = entry_pb2.SetQuota(clients="*", requests_per_s=5)
    await site.leader.cluster.SetQuota(service_pb2.SetQuotaRequest(quota=quota))
    stream = ScriptedStream(*await site.requests(200, is_sequenced=False))
    running = site.start(stream)
    await until(lambda: len(stream.responses) > 1)
    running.cancel()
    assert len(stream.responses) < 100


async def test_a_node_that_stops_answers_the_group_in_flight_and_stores_no_other(site):
    stream = ScriptedStream(*await site.requests(10))
    site.leader.engine.hold()
    running = site.start(stream)
    await until(lambda: site.leader.engine.waiting_count)
    site.node.node.services._record_streams.stop()
    site.leader.engine.release()
    assert (await running, len(stream.responses), len(await site.stored())) == ("SHUTTING_DOWN", 1, 1)


async def test_a_stream_whose_responses_cannot_be_written_ends_in_doubt(site):
    class Stalling(ScriptedStream):
        async def write(self, message):
            await super().write(message)
            if len(self.responses) == 3:
                raise Refusal(Reason.SLOW_READER, "it reads nothing")

    assert await site.start(Stalling(*await site.requests(10))) == "OUTCOME_UNKNOWN"


async def test_a_stored_request_without_a_producer_is_not_repeated_after_a_retriable_error(site, monkeypatch):
    append = Appender.append

    async def busy_afterwards(self, raws, call, left_s):
        monkeypatch.setattr(Appender, "append", append)
        await append(self, raws, call, left_s)
        raise Busy("the response cannot be built")

    monkeypatch.setattr(Appender, "append", busy_afterwards)
    ending, responses = await site.stream(await site.requests(1, is_sequenced=False))
    assert (ending, responses, len(await site.stored())) == ("OUTCOME_UNKNOWN", [], 1)


async def test_a_stream_gives_up_at_its_deadline_if_the_queue_stays_full(start_node, monkeypatch):
    async def busy(*_):
        raise Busy("the queue is full")

    node = await start_node(limits__produce_timeout="200ms")
    monkeypatch.setattr(Appender, "append", busy)
    streaming = Site(node, node).stream([write("first", b"0", pipelined=True)])
    assert await asyncio.wait_for(streaming, TIMEOUT_S) == ("BUSY", [])


async def test_a_lagging_follower_catches_up_before_it_recovers_positions(pair, monkeypatch):
    leader, follower = pair
    await leader.create("first", 3)
    site = Site(leader, follower)
    requests = await site.requests(10, topics=["first"])
    wait_applied = follower.engine.wait_applied

    async def catch_up(index, timeout_s):
        follower.engine.release()
        await wait_applied(index, timeout_s)

    follower.engine.hold()
    monkeypatch.setattr(follower.engine, "wait_applied", catch_up)
    lose_a_groups_response(monkeypatch)
    ending, responses = await site.stream(requests)
    assert (ending, list(map(positions, responses))) == ("OK", await site.stored())


async def test_a_group_is_stored_while_the_responses_to_the_last_one_are_written(site):
    class Slow(ScriptedStream):
        async def write(self, message):
            await super().write(message)
            if len(self.responses) > 1:
                await is_writable.wait()

    is_writable = asyncio.Event()
    requests = await site.requests(10, is_sequenced=False)
    stream = Slow(*requests[:5])
    running = site.start(stream)
    await until(lambda: len(stream.responses) > 1)
    stored = site.leader.engine.applied_index
    stream.send(*requests[5:], None)
    await until(lambda: site.leader.engine.applied_index > stored, units=10)
    is_writable.set()
    assert (await running, len(stream.responses)) == ("OK", 10)
