"""Routes the requests under /v1. It is plain ASGI, because a framework's layers slow down small writes."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Mapping
from typing import Final
from urllib.parse import parse_qsl

from starlette.types import ASGIApp, Receive, Scope, Send

from quorumlog.node.base.refusal import Refusal, shutting_down
from quorumlog.node.http.api import openapi
from quorumlog.node.http.api.call import JsonCall, work_us
from quorumlog.node.http.api.dump import DumpCall
from quorumlog.node.http.api.errors import HttpRefusal, invalid
from quorumlog.node.http.api.events import MEDIA_TYPE, EventCall, EventStreams, FiniteEventCall
from quorumlog.node.http.api.exchange import CLOSE, Exchange
from quorumlog.node.http.api.fields import CONSUME_QUERY, PRODUCE_BODY, PRODUCE_QUERY, Fields
from quorumlog.node.http.api.requests import parse_body, parse_query
from quorumlog.node.http.server import CERTIFICATE
from quorumlog.node.http.sites import Sites
from quorumlog.node.http.viewers import Viewers
from quorumlog.node.logs.request import begin_request
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import CallerGone
from quorumlog.node.requests.refusal_table import refused_for
from quorumlog.node.requests.response_budget import ResponseBudget
from quorumlog.node.service.records.cursor import Cursor
from quorumlog.node.service.services import Services
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest, ProduceRecordsRequest

_RECORDS: Final = "/v1/topics/{topic}/records"
_RECORDS_PATTERN: Final = re.compile(_RECORDS.format(topic="([^/]+)"))
# Only a GET can be cached, or be loaded by another site's tag, which sends no Origin.
_GET_HEADERS: Final = (
    (b"cache-control", b"no-store, no-transform"),
    (b"x-content-type-options", b"nosniff"),
    (b"cross-origin-resource-policy", b"same-origin"),
)
_CORS_HEADERS: Final = (
    (b"access-control-allow-credentials", b"true"),  # client certificates
    (b"access-control-allow-methods", b"GET, POST"),
    (
        b"access-control-allow-headers",
        b"Content-Type, Content-Encoding, Last-Event-ID, Cache-Control, X-Request-ID, traceparent",
    ),
    (b"access-control-expose-headers", b"Retry-After"),
    (b"access-control-max-age", b"600"),
    (b"vary", b"Origin"),
)
_LOGGED_HEADERS: Final = b"x-request-id", b"traceparent"


class RecordsApi:
    """The ASGI application for /v1. It passes other paths to `others`."""

    def __init__(
        self,
        raft_group: RaftGroup,
        services: Services,
        budget: ResponseBudget,
        viewers: Viewers,
        sites: Sites,
        others: ASGIApp,
    ) -> None:
        self._raft_group = raft_group
        self._services = services
        self._runner = services.runner
        self._budget = budget
        self._viewers = viewers
        self._sites = sites
        self._others = others
        self._events = EventStreams(raft_group, services, self._check_serving)
        self._has_started = False
        self._is_draining = False
        self._routes: Mapping[str, Mapping[str, Callable[[JsonCall, str], Awaitable[None]]]] = {
            _RECORDS: {"GET": self._consume, "POST": self._produce},
            "/v1/producers": {"POST": self._open_producer},
            "/v1/openapi.json": {"GET": self._describe},
        }

    def serve(self) -> None:
        self._has_started = True

    def drain(self) -> None:
        """End the event streams, so that their clients move to another node."""
        self._is_draining = True
        self._services.reads.wake()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if not f"{scope['path']}/".startswith("/v1/"):
            await self._others(scope, receive, send)
            return
        exchange = Exchange(scope, receive, send, self._services.admission.memory, self._budget)
        connection = exchange.connection
        task = asyncio.current_task()
        assert task is not None
        connection.calls.add(task)
        try:
            if not connection.is_lost:
                await self._handle(exchange)
        except CallerGone:
            pass  # after a malformed body, the connection has responded and is still closing
        except asyncio.CancelledError:
            if not connection.is_lost:
                raise
        finally:
            connection.calls.discard(task)
            exchange.close()

    async def _handle(self, exchange: Exchange) -> None:
        kind = JsonCall
        if exchange.method == "GET":
            exchange.response_headers += _GET_HEADERS
            kind = _kind_of_read(exchange)
        call = kind(exchange, self._runner, self._raft_group.conversions)
        try:
            self._check_site(exchange)
            await self._route(call)
        except HttpRefusal as error:
            await call.refuse_with(error.code, refused_for(error))
        except Exception as error:  # noqa: BLE001 - the boundary: refused_for knows each, or logs it
            await call.refuse(refused_for(error))

    def _check_site(self, exchange: Exchange) -> None:
        host = exchange.header(b"host")
        if not self._sites.allows_host(host, shows_records=True):
            raise HttpRefusal(421, f"Host: {host!r} is not a name of this node; add it to http.hosts")
        origin = exchange.header(b"origin")
        if origin in self._sites.origins:
            exchange.response_headers += ((b"access-control-allow-origin", origin.encode()), *_CORS_HEADERS)
        elif origin and not self._sites.is_own_origin(origin, host):
            raise Refusal(Reason.PERMISSION_DENIED, f"Origin: {origin!r} is not listed in http.origins")

    async def _route(self, call: JsonCall) -> None:
        exchange = call.exchange
        match = _RECORDS_PATTERN.fullmatch(exchange.path)
        handlers = self._routes.get(_RECORDS if match else exchange.path)
        if handlers is None:
            raise HttpRefusal(404, f"path: expected {' or '.join(self._routes)}")
        if exchange.method in handlers:
            await handlers[exchange.method](call, match[1] if match else "")
            return
        allowed = ", ".join(handlers)
        exchange.response_headers.append((b"allow", allowed.encode()))
        if exchange.method != "OPTIONS":
            raise HttpRefusal(405, f"method: expected {allowed}, got {exchange.method}")
        await exchange.begin(204, ())
        await exchange.write(b"", is_last=True)

    def _admit(self, call: JsonCall, method: Method) -> None:
        """Identify the caller, before any work is done for it."""
        exchange = call.exchange
        begin_request([(name.decode(), exchange.header(name)) for name in _LOGGED_HEADERS])
        if not self._has_started:
            raise Refusal(Reason.NOT_CAUGHT_UP, "this node is starting; retry on another node")
        self._runner.admit(method=method)
        call.identify(self._viewers.of(method, exchange.connection.app_state[CERTIFICATE], exchange.peer))
        if not exchange.connection.count_as_client():
            exchange.response_headers.append(CLOSE)
            raise self._runner.scheduler.shed("the HTTP port has too many clients (see limits.connections)")

    def _check_serving(self) -> None:
        if self._is_draining:
            raise shutting_down()

    async def _describe(self, call: JsonCall, _topic: str) -> None:
        await call.exchange.send_json(200, openapi.document())

    async def _open_producer(self, call: JsonCall, _topic: str) -> None:
        raw = await self._read(call, ProduceRecordsRequest(open_producer=True), {}, {})
        await self._runner.run(Method.RECORDS_PRODUCE, raw, call)

    async def _produce(self, call: JsonCall, topic: str) -> None:
        raw = await self._read(call, ProduceRecordsRequest(topic=topic), PRODUCE_QUERY, PRODUCE_BODY)
        await self._runner.run(Method.RECORDS_PRODUCE, raw, call)

    async def _read(
        self, call: JsonCall, request: ProduceRecordsRequest, query: Fields, fields: Fields
    ) -> bytes:
        """Complete a write's request from the body, and return it serialized."""
        exchange = call.exchange
        self._admit(call, Method.RECORDS_PRODUCE)
        # A browser sends this type to another site only after a preflight.
        if exchange.header(b"content-type").partition(";")[0].strip().lower() != "application/json":
            raise HttpRefusal(415, "Content-Type: expected application/json")
        encoding = parse_query(exchange.query, query).get("encoding", call.encoding)
        body = await exchange.read_body(self._raft_group.conversions.writes)
        async with self._raft_group.conversions.writes.permit(work_us(body)) as permit:
            await parse_body(body, fields, encoding, request, permit)
            return request.SerializeToString()

    async def _consume(self, call: JsonCall, topic: str) -> None:
        exchange = call.exchange
        method = Method.RECORDS_CONSUME if type(call) is JsonCall else Method.RECORDS_CONSUME_STREAM
        self._admit(call, method)
        if exchange.body_bytes_max:
            raise invalid("body", "a read takes query parameters instead")
        query = parse_query(exchange.query, CONSUME_QUERY)
        call.encoding = query.pop("encoding", call.encoding)
        is_resumed = query.get("cursor") and not isinstance(call, EventCall)  # that implies its partitions
        is_at_offset = "offset" in query and not method.is_stream  # the handler requires a partition
        if not ("partition" in query or is_resumed or is_at_offset):
            query["all_partitions"] = True
        event_id = exchange.header(b"last-event-id")
        if event_id and not isinstance(call, EventCall):
            raise invalid(
                "Last-Event-ID", f"it needs Accept: {MEDIA_TYPE}; use the parameter `cursor` instead"
            )
        if event_id:  # a browser reconnects with its first URL, whose cursor is older
            query["cursor"] = event_id
            Cursor.parse(event_id, "Last-Event-ID").check_scope(query.get("partition"), "Last-Event-ID")
        raw = ConsumeRecordsRequest(topic=topic, **query).SerializeToString()
        handler = self._events.follow if isinstance(call, EventCall) else None
        await self._runner.run(method, raw, call, handler=handler)


def _kind_of_read(exchange: Exchange) -> type[JsonCall]:
    """Choose the form of the response. It applies to refusals too, so the query is not validated yet."""
    query = exchange.query.decode("latin-1")
    is_finite = ("until_end", "true") in parse_qsl(query)
    if MEDIA_TYPE in exchange.header(b"accept").lower():
        return FiniteEventCall if is_finite else EventCall
    return DumpCall if is_finite else JsonCall
