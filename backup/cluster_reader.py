"""ClusterReader: reads a running cluster's state, and the records of its topics as they are stored."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Final

from quorumlog.client.aio import AsyncClient
from quorumlog.client.base import errors
from quorumlog.client.connection.endpoints import Target
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.token import NO_TOKEN, Token

FETCH_BYTES: Final = 8 << 20
NEW_S: Final = 0.1


class ClusterReader:
    """See the module. Everything is as of the state that was read last. Raises QuorumlogError."""

    is_agreed: Final = True

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._connection = client._connection  # only it has batches as they are stored
        self._token = NO_TOKEN
        self.overtaken: set[int] = set()

    async def state(self) -> tuple[str, entry_pb2.StateSnapshot]:
        """Return the cluster's name, and a state with all that was acknowledged before."""
        while True:
            status = await self._client.status()
            state = entry_pb2.StateSnapshot.FromString(await self._read_state(status.leader_id))
            if state.membership:
                break
            await asyncio.sleep(NEW_S)  # a cluster that has only begun has no id yet
        self._token = Token.of(state.birth_id, {0: state.raft_index})
        self.overtaken = set()
        return status.cluster, state

    async def _read_state(self, leader_id: str) -> bytes:
        address = await self._connection.address_of(leader_id)
        stream = self._connection.open_consume(Target(address), service_pb2.ReadStateRequest())
        pieces = []
        try:
            while (piece := await stream.read()) is not None:
                pieces.append(piece.data)
        finally:
            stream.cancel()
        return b"".join(pieces)

    async def batches(
        self, topic: entry_pb2.TopicState, partition: int, offset: int, end: int
    ) -> AsyncIterator[service_pb2.FetchedBatch]:
        """Yield the batches of a partition up to an offset, less what has gone since."""
        while offset < end:
            request = service_pb2.FetchRequest(
                topic=topic.name,
                topic_id=topic.topic_id,
                partition=partition,
                offset=offset,
                max_bytes=FETCH_BYTES,
                consistency=service_pb2.CONSISTENCY_SESSION,
                after=[self._token],
                as_stored=True,
            )
            try:
                response = await self._connection.call(request)
            except errors.OffsetOutOfRange as error:  # retention goes on
                self.overtaken.add(topic.topic_id)
                offset = max(error.earliest, offset + 1)
                continue
            except errors.UnknownTopic:  # it was deleted: what is left of it is restored
                return
            for batch in response.batches:
                if batch.base_offset >= end:
                    return
                yield batch
                offset = max(offset, batch.base_offset + batch.header.span)
            offset = max(offset, response.next_offset)
