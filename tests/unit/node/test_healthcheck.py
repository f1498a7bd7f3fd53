"""The image's health check, against a real node over gRPC and against addresses without one."""

from __future__ import annotations

import asyncio
import os
import socket
import sys
from pathlib import Path

import pytest

from tests.support.certificates import TestAuthority
from tests.support.local_node import LocalNode, config_for

SCRIPT = Path(__file__).parents[3] / "deploy" / "healthcheck.py"


async def check(listen: str, **environment: str) -> tuple[int | None, str]:
    """Run it as the container does; return its exit code and what it said."""
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        "-I",
        "-S",
        SCRIPT,
        env={"PATH": os.environ["PATH"], "QUORUMLOG_CLIENT__LISTEN": listen, **environment},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    async with asyncio.timeout(60):
        said, _ = await process.communicate()
    return process.returncode, said.decode()


async def test_a_node_that_serves_is_healthy(node: LocalNode) -> None:
    port = node.address.rpartition(":")[2]
    for host in ("127.0.0.1", "0.0.0.0", ""):
        assert await check(f"{host}:{port}") == (0, f"127.0.0.1:{port}: serving\n")


async def test_a_node_that_is_stopping_is_not(node: LocalNode) -> None:
    await node.grpc.health.stop()
    assert await check(node.address) == (1, f"{node.address}: not serving\n")


async def test_where_nothing_listens_it_is_not_healthy() -> None:
    with socket.create_server(("127.0.0.1", 0)) as bound:
        port = bound.getsockname()[1]
    code, said = await check(f"127.0.0.1:{port}")
    assert code == 1
    assert "ConnectionRefusedError" in said


@pytest.mark.parametrize(
    "answer", [b"", b"HTTP/1.1 400 Bad Request\r\n\r\n", bytes(9) * 10_000], ids=["nothing", "http", "zeros"]
)
async def test_what_answers_something_else_is_not_healthy(answer: bytes) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(1)
        writer.write(answer)
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        assert (await check(f"127.0.0.1:{port}"))[0] == 1


@pytest.mark.long
async def test_what_never_answers_is_not_waited_for() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        code, said = await check(f"127.0.0.1:{silent.getsockname()[1]}")
    assert code == 1
    assert "timed out" in said


async def test_with_tls_the_nodes_own_certificate_is_enough(tmp_path: Path) -> None:
    files = TestAuthority(tmp_path / "certs").node("n1", ["n1"])
    settings = {f"tls__{name}": str(getattr(files, name)) for name in ("certificate", "key", "authority")}
    variables = {f"QUORUMLOG_{name.upper()}": file for name, file in settings.items()}
    node = await LocalNode.start(config_for(tmp_path / "data", **settings))
    try:
        assert await check(node.address, **variables) == (0, f"{node.address}: serving\n")
        await node.grpc.health.stop()
        assert await check(node.address, **variables) == (1, f"{node.address}: not serving\n")
    finally:
        await node.stop()


async def test_an_empty_variable_does_not_mean_tls(node: LocalNode) -> None:
    assert (await check(node.address, QUORUMLOG_TLS__KEY=""))[0] == 0


@pytest.mark.parametrize("names", ["TLS__AUTHORITY", "TLS__CERTIFICATE TLS__KEY SERVERS CA"])
async def test_with_other_tls_settings_the_command_takes_over(tmp_path: Path, names: str) -> None:
    command = tmp_path / "quorumlog"
    command.write_text('#!/bin/sh\necho "quorumlog $*"\nexit 3\n')
    command.chmod(0o755)
    variables = {f"QUORUMLOG_{name}": "set" for name in names.split()}
    outcome = await check("127.0.0.1:1", **variables, PATH=f"{tmp_path}:{os.environ['PATH']}")
    assert outcome == (3, "quorumlog health\n")
