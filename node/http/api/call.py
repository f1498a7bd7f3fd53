"""An HTTP request as the handlers see it."""

from __future__ import annotations

import socket
import sys
from contextlib import suppress
from typing import Final

from quorumlog.node.base.conversion_budget import ConversionBudget
from quorumlog.node.http.api.errors import RETRY_CODES, code_of, error_json
from quorumlog.node.http.api.exchange import Exchange
from quorumlog.node.http.api.fields import Encoding
from quorumlog.node.http.api.responses import consumed_json, produced_json
from quorumlog.node.machine.result import Refused
from quorumlog.node.requests.call import Caller
from quorumlog.node.requests.outcomes import Writes
from quorumlog.node.requests.response_budget import SHARE_BYTES_MIN
from quorumlog.node.requests.runner import CallRunner
from quorumlog.proto.methods import Method

_GROWTH: Final = 6  # of a response as JSON: a control character becomes \u0000
# The part of the budget that one response may reserve for that. Few need it, and all are charged once built.
_GROWTH_SHARE: Final = 1 / 8
# The kernel buffers megabytes for a stream, and asks for more only when a third is gone. A slow reader
# would thus seem stalled, and meet the write timeout. This does not limit the bytes in flight.
_UNSENT_BYTES_MAX: Final = 64 * 1024
# conda-forge builds Python against old headers, which lack Linux's constant.
_NOTSENT_LOWAT: Final = getattr(socket, "TCP_NOTSENT_LOWAT", 25 if sys.platform == "linux" else None)
_CONVERSION_US: Final = 20
_BYTES_PER_US: Final = 4  # of small records


class JsonCall:
    """Implements ListenerCall, and responds with one JSON document."""

    may_forward: Final = True
    is_resent: Final = False
    caller: Caller  # set by `identify`
    owner: str

    def __init__(self, exchange: Exchange, runner: CallRunner, conversions: ConversionBudget) -> None:
        self.exchange = exchange
        self.writes = Writes()
        self.encoding = Encoding.TEXT
        self.framing_bytes = 0  # that the next response needs beside its JSON
        self._runner = runner
        self._conversions = conversions

    def identify(self, caller: Caller) -> None:
        self.caller = caller
        self.owner = self.exchange.peer if caller.identity is None else caller.identity.name

    def admit(self, method: Method, request: bytes) -> None:
        self._runner.admit(method=method)
        self.caller.admit()  # it may have lost its permissions while it sent the body

    def time_left_s(self, default_s: float) -> float:
        return default_s

    def end_retries(self) -> None:
        """Do nothing: only gRPC channels repeat calls by themselves."""

    def share(self) -> int:
        return max(SHARE_BYTES_MIN, self.exchange.responses.share() // _GROWTH)

    async def reserve(self, size: int) -> None:
        spare = int(self.exchange.responses.limit_bytes * _GROWTH_SHARE)
        await self.exchange.reserve(min(size * _GROWTH, size + spare) + self.framing_bytes)

    async def respond(self, response: bytes | None) -> None:
        if response is None:  # a stream has reached its end
            await self.exchange.write(b"", is_last=True)
            return
        if self.exchange.method == "POST":
            async with self._conversions.writes.permit(work_us(response)) as permit:
                body = await produced_json(response, permit)
        else:
            body = await self.page_json(response)
        await self.exchange.send_json(200, body)

    async def page_json(self, response: bytes) -> bytearray:
        async with self._conversions.reads.permit(work_us(response)) as permit:
            return await consumed_json(response, self.encoding, permit)

    async def begin_stream(self, media_type: str) -> None:
        self.exchange.connection.allow_slow_reader()
        sock = self.exchange.connection.transport.get_extra_info("socket")
        if sock is not None and _NOTSENT_LOWAT is not None:
            with suppress(OSError):  # the kernel lacks the option, or the client has left
                sock.setsockopt(socket.IPPROTO_TCP, _NOTSENT_LOWAT, _UNSENT_BYTES_MAX)
        await self.exchange.begin(
            200, ((b"content-type", media_type.encode()), (b"x-accel-buffering", b"no"))
        )

    async def cut_short(self, last: bytes) -> None:
        """End a stream without HTTP's final chunk, so that clients report it as incomplete."""
        await self.exchange.write(last)
        connection = self.exchange.connection
        connection.cycle.disconnected = True  # or uvicorn logs an error
        connection.transport.close()

    async def refuse(self, refused: Refused) -> None:
        code = code_of(refused.reason)
        if code in RETRY_CODES:  # no refusal asks for a longer pause
            self.exchange.response_headers.append((b"retry-after", b"1"))
        await self.refuse_with(code, refused)

    async def refuse_with(self, code: int, refused: Refused) -> None:
        await self.exchange.send_json(code, error_json(refused) + b"\n")

    def close(self) -> None:
        """Do nothing: the exchange holds the resources, and outlives the call."""


def work_us(data: bytes | bytearray) -> int:
    """Estimate the time to convert a message to or from JSON."""
    return _CONVERSION_US + len(data) // _BYTES_PER_US
