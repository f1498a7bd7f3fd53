"""The deadline for SASL applies to the client, not to the time that a node takes to check its password."""

import asyncio
import ssl
import time

import aiokafka
import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.kafka import connection
from quorumlog.proto.login import scram
from tests.support.certificates import TestAuthority
from tests.support.local_node import LocalNode, config_for
from tests.support.node.access import tls_settings
from tests.support.nodes import free_ports
from tests.support.waiting import UNIT_S

PASSWORD, DEADLINE_S = "correct-horse-battery", 2 * UNIT_S


@pytest.mark.long
async def test_a_slow_password_check_succeeds_and_a_silent_client_is_disconnected(tmp_path, monkeypatch):
    matches = scram.matches

    def slowly(*arguments):
        time.sleep(1.5 * DEADLINE_S)
        return matches(*arguments)

    monkeypatch.setattr(connection, "_SIGN_IN_S", DEADLINE_S)
    monkeypatch.setattr(scram, "matches", slowly)
    authority, (port,) = TestAuthority(tmp_path / "authority"), free_ports(1)
    settings = tls_settings(authority, "n1", kafka__listen=f"127.0.0.1:{port}", login__listen="127.0.0.1:0")
    tls = authority.client("ops")
    context = ssl.create_default_context(cafile=tls.ca)
    node = await LocalNode.start(config_for(tmp_path / "n1", **settings), tls=tls)
    client = aiokafka.AIOKafkaClient(
        bootstrap_servers=f"127.0.0.1:{port}",
        security_protocol="SASL_SSL",
        ssl_context=context,
        sasl_mechanism="PLAIN",
        sasl_plain_username="alice",
        sasl_plain_password=PASSWORD,
    )
    try:
        async with AsyncClient(node.address, tls=tls) as admin:
            await admin.create_topic("orders")
            await admin.set_password("alice", PASSWORD)
        silent, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
        await client.bootstrap()
        assert await asyncio.wait_for(silent.read(), 20 * UNIT_S) == b""
        writer.close()
    finally:
        await client.close()
        await node.stop()
