"""KafkaCluster: a LocalCluster whose nodes serve Kafka clients."""

from __future__ import annotations

import socket
import ssl
import struct
from collections.abc import Mapping
from contextlib import suppress
from io import BytesIO
from pathlib import Path
from typing import Final

from quorumlog.client import QuorumlogError, Tls
from quorumlog.local.observer import SETTLED_S
from quorumlog.proto.grpc_names import split_address
from quorumlog.testing.cluster import LocalCluster
from quorumlog.testing.relay import ssl_context

_LEAVE_GROUP: Final = 13
_DESCRIBE_GROUPS: Final = 15


class KafkaCluster(LocalCluster):
    """Local node processes with a Kafka listener each. They create a topic when a Kafka client asks for it.

        def test_failover(quorumlog_kafka_cluster):
            producer = Producer({"bootstrap.servers": quorumlog_kafka_cluster.bootstrap_servers})
            producer.produce("orders", b"before")
            quorumlog_kafka_cluster.kill(quorumlog_kafka_cluster.wait_leader())
            producer.produce("orders", b"after")
            assert producer.flush(10) == 0

    The faults, the native clients, `settings`, `tls` and `proxied` are those of LocalCluster.
    """

    def __init__(
        self,
        directory: Path | str,
        count: int = 3,
        *,
        settings: Mapping[str, object] | None = None,
        tls: bool = False,
        proxied: bool = False,
    ) -> None:
        super().__init__(directory, count, kafka=True, settings=settings, tls=tls, proxied=proxied)

    def reset(self) -> None:
        """Undo all faults, and delete all topics, groups and transactional ids. Those in use may survive."""
        super().reset()
        for group in self._thread.run(self._groups_with_members()):
            _remove_members(self.kafka_address(self.wait_leader()), self.tls, group)
        self._thread.run(self._empty())

    async def _groups_with_members(self) -> list[str]:
        await self._caught_up(SETTLED_S)
        return [group.name for group in await self._observing().client.list_groups() if group.members]

    async def _empty(self) -> None:
        client = self._observing().client
        await self._delete([topic.name for topic in await client.list_topics()])
        for producer in await client.list_producers():
            if producer.is_kafka:
                await client.forget_producer(producer.name)
        for group in await client.list_groups():
            with suppress(QuorumlogError):  # a consumer has joined again
                await client.delete_group(group.name)


def _remove_members(address: str, tls: Tls | None, group: str) -> None:
    """Remove a group's Kafka members, so that the next test need not wait for their sessions to expire.

    Static members do not leave on close. The requests are encoded here to avoid depending on a Kafka client.
    """
    host, port = split_address(address)
    connection = socket.create_connection((host, port), SETTLED_S)
    if tls is not None:
        connection = ssl_context(tls, ssl.PROTOCOL_TLS_CLIENT).wrap_socket(connection, server_hostname=host)
    with connection, connection.makefile("rb") as stream:

        def call(key: int, body: bytes) -> BytesIO:
            header = struct.pack(">hhih", key, 0, 0, -1)  # version, correlation id, no client id
            connection.sendall(_sized(header + body, 4))
            return BytesIO(stream.read(int.from_bytes(stream.read(4))))

        name = _sized(group.encode(), 2)
        described = call(_DESCRIBE_GROUPS, struct.pack(">i", 1) + name)
        described.read(10)  # correlation id, count of groups, error code
        _fields(described, 2, 2, 2, 2)  # name, state, protocol type, protocol
        for _member in range(int.from_bytes(described.read(4))):
            member_id = _fields(described, 2, 2, 2, 4, 4)[0]  # then client id, host, metadata, assignment
            call(_LEAVE_GROUP, name + _sized(member_id, 2))


def _sized(data: bytes, width: int) -> bytes:
    return len(data).to_bytes(width) + data


def _fields(response: BytesIO, *widths: int) -> list[bytes]:
    """Parse consecutive length-prefixed fields of a Kafka response, given the width of each prefix."""
    return [response.read(int.from_bytes(response.read(width))) for width in widths]
