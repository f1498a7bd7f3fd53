"""HTTP endpoints for monitoring systems."""

from __future__ import annotations

import asyncio
import platform
from collections.abc import Mapping
from typing import Any, Final

from google.protobuf.message import Message
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response

from quorumlog.node.http.app import Handler
from quorumlog.node.observe.checks import Checks, Report
from quorumlog.node.observe.metrics import CONTENT_TYPE, Metrics
from quorumlog.node.peers.status import StatusCollector
from quorumlog.node.requests.call import Caller
from quorumlog.proto.tasks import spawn

_STATUS_S: Final = 1.0  # the timeout for other nodes, and how long the status is cached


class Probes:
    """Serves the health checks, the metrics, the version and the status."""

    def __init__(self, checks: Checks, metrics: Metrics, statuses: StatusCollector) -> None:
        self._checks = checks
        self._metrics = metrics
        self._statuses = statuses
        self._scraping = asyncio.Lock()
        self._status: asyncio.Task[dict[str, Any]] | None = None
        self._status_until = 0.0

    @property
    def handlers(self) -> Mapping[str, Handler]:
        return {
            "/livez": self._livez,
            "/healthz": self._livez,
            "/readyz": self._readyz,
            "/readyz/{check}": self._readyz_one,
            "/metrics": self._show_metrics,
            "/version": self._version,
            "/status": self._show_status,
        }

    async def _livez(self, request: Request, viewer: Caller) -> Response:
        return _report(self._checks.live(_excluded(request)), request)

    async def _readyz(self, request: Request, viewer: Caller) -> Response:
        return _report(self._checks.ready(_excluded(request)), request)

    async def _readyz_one(self, request: Request, viewer: Caller) -> Response:
        name = request.path_params["check"]
        why = self._checks.ready().results.get(name)
        if why is None:
            return PlainTextResponse("unknown check\n", 404)
        return PlainTextResponse(f"{why or 'ok'}\n", 503 if why else 200)

    async def _show_metrics(self, request: Request, viewer: Caller) -> Response:
        async with self._scraping:  # one scrape at a time
            text = await self._metrics.text(viewer)
        return Response(text, headers={"Content-Type": CONTENT_TYPE})

    async def _version(self, request: Request, viewer: Caller) -> Response:
        return JSONResponse({"version": self._statuses.version, "python": platform.python_version()})

    async def _show_status(self, request: Request, viewer: Caller) -> Response:
        if "local" in request.query_params:
            return JSONResponse(_plain(await self._statuses.gather(None)))
        return JSONResponse(await self._shared_status())

    async def _shared_status(self) -> dict[str, Any]:
        """Return the cluster's status from a shared cache, so that not every request polls the peers."""
        now = asyncio.get_running_loop().time()
        if self._status is None or now >= self._status_until:
            self._status = spawn(self._gather())
            self._status_until = now + _STATUS_S
        return await asyncio.shield(self._status)

    async def _gather(self) -> dict[str, Any]:
        return _plain(await self._statuses.gather(_STATUS_S))


def _report(report: Report, request: Request) -> Response:
    verbose = "verbose" in request.query_params or not report.passed
    text = "".join(f"{line}\n" for line in report.lines()) if verbose else "ok\n"
    return PlainTextResponse(text, 200 if report.passed else 503)


def _excluded(request: Request) -> list[str]:
    return [name for value in request.query_params.getlist("exclude") for name in value.split(",") if name]


def _plain(message: Message) -> dict[str, Any]:
    """Convert a message to JSON, with every field, numbers as numbers, and bytes in hexadecimal."""
    return {field.name: _value(field, getattr(message, field.name)) for field in message.DESCRIPTOR.fields}


def _value(field: Any, value: Any) -> Any:
    if isinstance(value, Message):
        return _plain(value)
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, (str, bool, int, float)):
        return field.enum_type.values_by_number[value].name if field.enum_type is not None else value
    return [_value(field, each) for each in value]
