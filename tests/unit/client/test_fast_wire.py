"""The client's `fast_wire` option."""

from __future__ import annotations

from contextlib import AsyncExitStack
from typing import Any

import pytest

from quorumlog.client import AsyncClient, UnknownOption
from quorumlog.node.wire.connection import NodeConnection
from tests.support.client.clusters import addresses, fill, started
from tests.support.flavours import synchronous


@pytest.mark.parametrize("flavour", ["aio", "sync"])
@pytest.mark.parametrize(
    ("options", "is_used"),
    [({}, True), ({"fast_wire": False}, False), ({"config": {"fast.wire": False}}, False)],
    ids=["default", "argument", "config"],
)
async def test_a_client_connects_to_the_fast_wire_unless_it_is_disabled(
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
    flavour: str,
    options: dict[str, Any],
    is_used: bool,
) -> None:
    accepted: list[object] = []
    connection_made = NodeConnection.connection_made

    def record(self: NodeConnection, transport: Any) -> None:
        accepted.append(transport)
        connection_made(self, transport)

    monkeypatch.setattr(NodeConnection, "connection_made", record)
    async with AsyncExitStack() as running:
        if flavour == "aio":
            connect, cluster = AsyncClient, await started(running, has_wire=True)
        else:
            connect, cluster = synchronous, request.getfixturevalue("distant")
        async with connect(addresses(cluster), **options) as client:
            await fill(client, 3)
            async with client.consumer("one", end="latest") as consumer:
                assert [each.value async for each in consumer] == [b"0", b"1", b"2"]
    assert bool(accepted) == is_used


def test_the_option_must_be_a_bool() -> None:
    with pytest.raises(UnknownOption, match="fast_wire: expected True or False, got 'false'"):
        AsyncClient(config={"fast_wire": "false"})
