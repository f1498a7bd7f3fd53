"""Encodes the responses to Produce requests."""

from __future__ import annotations

import asyncio
import struct
from typing import Final

from quorumlog.node.kafka.brokers import Broker, ClusterView
from quorumlog.node.kafka.call import KafkaCall
from quorumlog.node.kafka.codec import writer
from quorumlog.node.kafka.codec.errors import ErrorCode
from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.node.kafka.produce_request import ProduceRequest

_RESULT: Final = struct.Struct(">ihqqq")  # partition, error, base offset, log append time, log start offset
_INT32, _INT64, _PAIR = struct.Struct(">i"), struct.Struct(">q"), struct.Struct(">ii")


class ProduceResponses:
    """Encodes the responses to the requests of one call, once all of their batches have an outcome."""

    def __init__(self, call: KafkaCall) -> None:
        self._call = call
        self._topics = call.context.raft_group.machine.topics
        self._is_flexible = is_flexible = call.response_class.__flexible__
        self._no_tags = b"\x00" if is_flexible else b""
        self._result_bytes = _RESULT.size if call.version >= 5 else _RESULT.size - _INT64.size
        self._no_error = b""
        if call.version >= 8:
            self._no_error = writer.length(0, is_flexible) + writer.string(None, is_flexible) + self._no_tags

    def encode(self, request: ProduceRequest) -> bytes:
        """Return the response to one request, without its header."""
        is_flexible, result_bytes = self._is_flexible, self._result_bytes
        redirect: ClusterView | None = None
        pieces = [writer.length(len(request.topics), is_flexible)]
        for topic in request.topics:
            known = self._topics.named(topic.name)
            partitions = () if known is None else known.partitions  # it may have been deleted since
            pieces += writer.string(topic.name, is_flexible), writer.length(len(topic.batches), is_flexible)
            for batch in topic.batches:
                number, error = batch.partition, batch.error
                if error is None:
                    start = partitions[number].start_offset if number < len(partitions) else 0
                    result = _RESULT.pack(number, 0, batch.base_offset, batch.append_time_ms, start)
                    pieces += result[:result_bytes], self._no_error
                    continue
                code, tags = error["error_code"], self._no_tags
                if code == ErrorCode.not_leader_or_follower:
                    redirect = redirect or self._call.view
                    if self._has_hint(redirect):
                        tags = writer.tags({0: _PAIR.pack(redirect.leader.node_id, redirect.epoch) + tags})
                pieces.append(_RESULT.pack(number, code, -1, -1, -1)[:result_bytes])
                if self._call.version >= 8:
                    pieces += self._details(error), tags
            pieces.append(self._no_tags)
        if redirect:
            self._call.client.referrals.note_refused_write(redirect, asyncio.get_running_loop().time())
        tags = _endpoint_tags(redirect.leader) if redirect and self._has_hint(redirect) else self._no_tags
        pieces += _INT32.pack(request.throttled_ms), tags
        return b"".join(pieces)

    def _has_hint(self, view: ClusterView) -> bool:
        return self._call.version >= 10 and not view.is_isolated

    def _details(self, error: Fields) -> bytes:
        """Encode the positions of a batch's invalid records, and the error's message."""
        invalid, message = error.get("invalid", ()), writer.string(error["error_message"], self._is_flexible)
        listed = [_INT32.pack(position) + message + self._no_tags for position in invalid]
        return b"".join((writer.length(len(invalid), self._is_flexible), *listed, message))


def _endpoint_tags(leader: Broker) -> bytes:
    """Encode the leader's address as a tagged field (KIP-951), to redirect a Kafka client to the leader."""
    endpoint = _INT32.pack(leader.node_id) + writer.string(leader.host, True) + _INT32.pack(leader.port)
    return writer.tags({0: writer.length(1, True) + endpoint + writer.string(leader.rack, True) + b"\x00"})
