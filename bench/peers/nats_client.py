"""Connections of nats-py with the usual settings, except that they notice a failure and reconnect sooner."""

from __future__ import annotations

import asyncio
import json
import ssl
import uuid
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

import nats
from nats.js import JetStreamContext, api
from nats.js.errors import TooManyStalledMsgsError

from quorumlog.client import Tls

USER = PASSWORD = "bench"
_CONNECT_S = 2.0  # the default of nats-py
# The default of nats-py is 2 s, longer than a failover.
_RECONNECT_S = 0.05
_BATCH_S = 30.0


async def _ignore(_error: Exception) -> None:
    """Do not print lost connections: the next call raises an error."""


@asynccontextmanager
async def connected(
    addresses: Sequence[str], timeout_s: float = 30.0, tls: Tls | None = None
) -> AsyncIterator[JetStreamContext]:
    """Connect to the first address that answers, and to the others after a failure.

    A server that is silent for about twice `timeout_s` counts as failed. With `tls`, sign in to the account.
    """
    secure: dict[str, Any] = {}
    if tls is not None:
        assert tls.cert is not None
        context = ssl.create_default_context(cafile=tls.ca)
        context.load_cert_chain(tls.cert, tls.key)
        secure = {"tls": context, "user": USER, "password": PASSWORD}
    client = await nats.connect(
        [f"nats://{address}" for address in addresses],
        dont_randomize=True,
        reconnect_time_wait=_RECONNECT_S,
        max_reconnect_attempts=-1,
        error_cb=_ignore,
        ping_interval=timeout_s,
        max_outstanding_pings=1,
        connect_timeout=min(timeout_s, _CONNECT_S),
        **secure,
    )
    try:
        yield client.jetstream(timeout=timeout_s)
    finally:
        await client.close()


async def publish_batch(stream: JetStreamContext, subject: str, payloads: Sequence[bytes]) -> None:
    """Publish messages as one atomic batch, and wait for its acknowledgement. nats-py has no call for it."""
    client, batch_id, count = stream._nc, uuid.uuid4().hex, len(payloads)
    for number, payload in enumerate(payloads, 1):
        headers = {"Nats-Batch-Id": batch_id, "Nats-Batch-Sequence": str(number)}
        if number < count:
            await client.publish(subject, payload, headers=headers)
    reply = await client.request(
        subject, payloads[-1], _BATCH_S, headers={**headers, "Nats-Batch-Commit": "1"}
    )
    assert json.loads(reply.data).get("count") == count, reply.data


async def publish_async(stream: JetStreamContext, subject: str, payload: bytes) -> asyncio.Future[api.PubAck]:
    """Wait for room in the buffer, publish, and return the future acknowledgement.

    nats-py turns a cancellation during the wait into TooManyStalledMsgsError, and the run would not end.
    """
    try:
        return await stream.publish_async(subject, payload)
    except TooManyStalledMsgsError:
        task = asyncio.current_task()
        if task is not None and task.cancelling():
            raise asyncio.CancelledError from None
        raise
