"""redrive(): moves the dead letters of a queue back to it.

The letters are read as a queue of their own, and each is written together with its end there: so each goes
back once, whoever else does the same at this moment.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from quorumlog.client.queue.job import AsyncJob
from quorumlog.proto import dead_letters, entry_pb2, service_pb2
from quorumlog.proto.delays import READY, TOPIC_HEADER

if TYPE_CHECKING:
    from quorumlog.client.aio import AsyncClient

_IDLE_MS: Final = 1_000
_AT_ONCE: Final = 10


async def redrive(client: AsyncClient, group: str) -> int:
    """Return how many there were. Raises UnknownGroup."""
    call = client._connection.call
    described = await call(service_pb2.DescribeGroupRequest(group=group, after=[client.session_token]))
    if described.kind != entry_pb2.GROUP_QUEUE or not described.dead_letters:
        return 0
    opened = await call(service_pb2.OpenDelaysRequest(group=group), write=True)
    client._connection.saw(opened.token)
    ends = await client.end_offsets(described.dead_letters)
    moved = 0

    async def move(job: AsyncJob[Any, Any]) -> None:
        nonlocal moved
        about = {name: value for name, value in job.headers if name.startswith(dead_letters.PREFIX)}
        if job.record.offset >= ends.get(job.record.partition, 0):  # it came meanwhile, and stays
            job._is_settled = True
        elif about.get(dead_letters.GROUP_HEADER, b"").decode() != group:
            await job.ack()
        else:
            headers = [(name, value) for name, value in job.headers if name not in about]
            headers.append((TOPIC_HEADER, about[dead_letters.TOPIC_HEADER]))
            async with client.transaction() as transaction:
                transaction.send(opened.topic, job.value, job.key, headers, READY, job.record.timestamp_ms)
                transaction.ack(job)
            moved += 1

    letters_group = f"{group}.redrive"
    letters = client.queue(
        described.dead_letters, group=letters_group, concurrency=_AT_ONCE, idle_ms=_IDLE_MS
    )
    async with letters:
        await client.configure_group(letters_group, expires_after_ms=0)  # it knows what has gone back
        await letters.run(move)
    return moved
