"""A node and an embedded log take turns on one directory."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from quorumlog.client import AsyncClient, DirectoryLocked
from quorumlog.local.addresses import free_ports
from tests.support.embedded.logs import (
    Open,
    open_log,  # noqa: F401
    path,  # noqa: F401
    values,
)
from tests.support.waiting import UNIT_S


async def test_a_node_serves_the_same_directory_later(open_log: Open, path: Path) -> None:  # noqa: F811
    async with open_log(path) as log:
        await log.ensure_topic("orders")
        async with log.producer() as producer:
            await producer.send("orders", b"embedded")
    client, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
    node = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "quorumlog.command.main", "serve", "--data", str(path), "--node-id", "n1"),
        *("--client-listen", client, "--peer-listen", peer),
        stdout=subprocess.PIPE,
    )
    try:
        async with AsyncClient(client, connect_timeout_ms=int(30_000 * UNIT_S)) as served:
            assert await values(served) == [b"embedded"]
            async with served.producer() as producer:
                await producer.send("orders", b"served")
        with pytest.raises(DirectoryLocked):
            async with open_log(path):
                pass
    finally:
        node.terminate()
        await node.communicate()
    assert node.returncode == 0
    async with open_log(path) as log:
        assert await values(log) == [b"embedded", b"served"]
