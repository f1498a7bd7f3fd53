"""A client that dials the peer port gets an error from gRPC that names the client port."""

from __future__ import annotations

from collections.abc import AsyncIterator

import grpc.aio
import pytest

from quorumlog.raft.network.stray_client import PREFACE, StrayClient
from quorumlog.raft.network.transport import Transport
from tests.support.raft.transport import Pair, both_up, closed_by
from tests.support.waiting import UNIT_S


@pytest.fixture
async def pair() -> AsyncIterator[Pair]:
    made = Pair()
    yield made
    for transport in made.transports:
        await transport.stop()


def address_of(transport: Transport) -> str:
    return transport.config.listen


async def test_a_client_learns_the_client_port_and_the_session_stays(pair: Pair) -> None:
    first, _ = await both_up(pair)
    async with grpc.aio.insecure_channel(address_of(first)) as channel:
        for _ in range(2):
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await channel.unary_unary("/quorumlog.v1.Cluster/Status")(b"x" * 100, timeout=20 * UNIT_S)
            assert caught.value.code() is grpc.StatusCode.UNAVAILABLE
            assert caught.value.details() == "this is the peer port; clients: client-n1"
    assert not pair.listeners[0].closed


async def test_a_client_that_says_too_much_is_cut_off(pair: Pair) -> None:
    first, _ = await both_up(pair)
    await closed_by(address_of(first), PREFACE + b"\xff" * 100_000)


@pytest.mark.parametrize("size", [10, 126, 127, 128, 254, 255, 400])
def test_what_is_said_may_come_in_any_pieces(size: int) -> None:
    """And the message may have any length."""
    said = PREFACE + bytes.fromhex("000000040000000000000002010500000005") + b"ab"
    whole: list[bytes] = []
    StrayClient(whole.append, "m" * size).received(said)
    pieces: list[bytes] = []
    client = StrayClient(pieces.append, "m" * size)
    client.received(said[: len(PREFACE)])
    for position in range(len(PREFACE), len(said)):
        client.received(said[position : position + 1])
    assert pieces == whole
    settings, acknowledged, answer = whole
    assert (settings[3], acknowledged[3:5], answer[3:9]) == (4, b"\x04\x01", b"\x01\x05\x00\x00\x00\x05")
    assert int.from_bytes(answer[:3]) == len(answer) - 9
    assert answer.endswith(b"m" * size)
