"""A client of /v1 on the test's own event loop."""

from __future__ import annotations

import asyncio
import json
from urllib.parse import urlencode

import pytest

from tests.support.waiting import until
from tests.support.web import TIMEOUT_S, get

ENABLED = {"http__listen": "127.0.0.1:0", "http__records": "true"}
RECORDS = "/v1/topics/orders/records"
JSON = {"Content-Type": "application/json"}
EVENTS = {"Accept": "text/event-stream"}


@pytest.fixture
async def api(start_node):
    """A leader with the topic `orders`."""
    node = await start_node(**ENABLED)
    await node.create("orders")
    yield node
    await until(lambda: not node.http._api._budget.held_bytes)


async def post(node, body, path=RECORDS, *, headers=(), tls=None, **query):
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    target = f"{path}?{urlencode(query)}"
    return await get(
        node.node.http_address, target, method="POST", body=data, headers=JSON | dict(headers), tls=tls
    )


async def read(node, path=RECORDS, *, headers=None, tls=None, **query):
    return await get(node.node.http_address, f"{path}?{urlencode(query)}", headers=headers, tls=tls)


def values(*given, **fields):
    return {"records": [{"value": each} for each in given], **fields}


def refusal(answer):
    return answer.status, answer.json["reason"]


class Raw:
    """A request whose head is sent. The test sends and reads the rest."""

    def __init__(self, node, line, headers, tls=None):
        self._address = node.node.http_address.split(":")
        self._head = [line, "Host: localhost", *(f"{name}: {value}" for name, value in headers.items())]
        self._tls = tls
        self.last_id = ""

    async def __aenter__(self):
        self.reader, self.writer = await asyncio.open_connection(*self._address, ssl=self._tls)
        self.writer.write("\r\n".join([*self._head, "", ""]).encode())
        return self

    async def __aexit__(self, *_):
        self.writer.transport.abort()

    async def until(self, end):
        return await asyncio.wait_for(self.reader.readuntil(end), TIMEOUT_S)

    async def rest(self):
        return await asyncio.wait_for(self.reader.read(), TIMEOUT_S)

    async def status(self):
        return int((await self.until(b"\r\n\r\n")).split()[1])


class Stream(Raw):
    """An event stream, after its first event. HTTP/1.0 spares it the chunks."""

    VERSION = "1.0"

    def __init__(self, node, last_id="", tls=None, **query):
        line = f"GET {RECORDS}?{urlencode(query)} HTTP/{self.VERSION}"
        super().__init__(node, line, EVENTS | {"Last-Event-ID": last_id}, tls)

    async def __aenter__(self):
        await super().__aenter__()
        assert await self.status() == 200
        await self.next("position")
        return self

    async def next(self, name="message"):
        """Return the next event's data. Lines are split as the most careless client would."""
        fields = {}
        async with asyncio.timeout(TIMEOUT_S):
            # Heartbeats may come at any time.
            while "data" not in fields or fields.get("event") == "position" != name:
                lines = (await self.until(b"\n\n")).decode().splitlines()
                fields = dict(line.split(": ", 1) for line in lines if line)
        assert fields.get("event", "message") == name, fields
        self.last_id = fields.get("id", self.last_id)
        return json.loads(fields["data"])


class ChunkedStream(Stream):
    """An event stream as browsers open it. Only such streams share their pages."""

    VERSION = "1.1"
    _body = b""

    async def status(self):
        return int((await super().until(b"\r\n\r\n")).split()[1])

    async def until(self, end):
        while end not in self._body:
            size = int(await super().until(b"\r\n"), 16)
            chunk = await asyncio.wait_for(self.reader.readexactly(size + 2), TIMEOUT_S)
            assert (size > 0, chunk[-2:]) == (True, b"\r\n")
            self._body += chunk[:-2]
        text, _, self._body = self._body.partition(end)
        return text + end


def listeners(node):
    """Return how many streams get the pages of another one that is waiting."""
    return sum(map(len, node.http._api._events._waiting.values()))
