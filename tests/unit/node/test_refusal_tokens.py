"""A refusal that reveals state has a session token, so that the session never sees an earlier state."""

import asyncio

import pytest

from quorumlog.client import AsyncClient, GuardFailed, NoRecord, QuorumlogError
from quorumlog.client.base import errors
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.requests.refusal_table import refused_at
from quorumlog.proto.reason import Reason
from quorumlog.proto.token import Token, raft_index_in
from tests.support.local_node import batch_of
from tools.lint import refusals_without_tokens

WITH_TOKENS = """
    UNKNOWN_TOPIC TOPIC_REPLACED UNKNOWN_PARTITION TOPIC_EXISTS OFFSET_OUT_OF_RANGE NO_RECORD GUARD_FAILED
    FENCED_PRODUCER OUT_OF_SEQUENCE UNKNOWN_PRODUCER ALREADY_DONE UNKNOWN_GROUP GROUP_EXISTS GROUP_NOT_EMPTY
    UNKNOWN_MEMBER FENCED_MEMBER STALE_EPOCH UNKNOWN_NODE MEMBERSHIP_REFUSED DELETES_MISSED
"""


@pytest.fixture(params=[True, False], ids=["fast wire", "gRPC"])
async def nodes(request, start_node):
    """A leader with two records, a follower that applies nothing more, and two clients."""
    leader = await start_node("n1", wire__listen="127.0.0.1:0")
    follower = await start_node("n2", leads=False, wire__listen="127.0.0.1:0")
    follower.follow(leader)
    await leader.create("orders")
    await leader.produce(batch_of("orders", [b"secret", b"other"]))
    async with (
        AsyncClient(leader.address) as other,
        AsyncClient(leader.address, fast_wire=request.param) as own,
    ):
        await own.read("orders", 0)
        follower.engine.hold()
        yield leader, follower, own, other
        follower.engine.release()


async def test_exactly_the_reasons_about_state_have_a_token(node):
    await node.create("orders")
    machine = node.raft_group.machine
    tokens = {each: dict(refused_at(machine, Refusal(each, "")).metadata).get("token") for each in Reason}
    assert {each for each, token in tokens.items() if token} == set(WITH_TOKENS.split())
    assert raft_index_in(Token.parse(tokens[Reason.NO_RECORD])) == machine.applied_index
    from_the_leader = Refusal(Reason.GUARD_FAILED, "", token="later")
    assert refused_at(machine, from_the_leader).metadata == (("token", "later"),)


async def test_a_lagging_node_does_not_return_a_record_after_no_record(nodes):
    leader, follower, own, other = nodes
    await other.redact("orders", 0, 0)
    with pytest.raises(NoRecord):
        await own.read("orders", 0, from_node=leader.address)
    reading = asyncio.ensure_future(own.read("orders", 0, from_node=follower.address))
    await asyncio.wait([reading], timeout=0.3)
    follower.engine.release()
    with pytest.raises(NoRecord):
        await reading


@pytest.mark.parametrize(
    ("change", "call", "expected"),
    [
        (lambda c: c.trim_topic("orders", before=1), lambda c: c.read("orders", 0), errors.RecordTrimmed),
        (lambda c: c.delete_topic("orders"), lambda c: c.read("orders", 0), errors.UnknownTopic),
        (lambda c: c.create_topic("new"), lambda c: c.create_topic("new"), errors.TopicExists),
        (lambda c: c.create_topic("new"), lambda c: c.describe_group("none"), errors.UnknownGroup),
    ],
    ids=["trimmed", "deleted", "exists", "no group"],
)
async def test_the_session_covers_the_state_that_a_refusal_revealed(nodes, change, call, expected):
    _, _, own, other = nodes
    await change(other)
    with pytest.raises(QuorumlogError) as raised:
        await call(own)
    assert type(raised.value) is expected
    assert Token.parse(raised.value.metadata["token"]).covers(other.session_token)
    assert own.session_token.covers(other.session_token)


async def test_the_session_covers_the_refusal_of_one_batch_of_a_stream(nodes):
    _, _, own, other = nodes
    async with own.producer() as producer:
        await producer.send("orders", b"first")
        await other.append("orders", b"second")
        with pytest.raises(GuardFailed):
            await producer.send("orders", b"x", partition=0, expected_end=3)
    assert own.session_token.covers(other.session_token)


def test_a_failure_without_a_token_is_a_lint_error():
    assert len(list(refusals_without_tokens("node/new.py", "failure_for(refused_for(error))"))) == 1
    assert not list(refusals_without_tokens("node/new.py", "failure_for(refused_at(machine, error))"))
