"""The read-only routes of the HTTP port: probes, metrics, the status as JSON, and the status page.

    /livez /healthz /readyz    checks by name; ?verbose, ?exclude=NAME, /readyz/NAME
    /metrics                   Prometheus
    /version /status           JSON; /status?local asks this node alone
    /topics /topics/NAME       JSON: sizes, rates, settings
    /topics/NAME/records       JSON: one step of a search
    /topics/NAME/tail          server-sent events: the newest records
    /groups /group             JSON: consumer groups and queues, and their lag
    /history /events           JSON: the last hour
    / /page/FILE               the page, which shows all of these

A path is served only if security/access.py lists its permission. Every response disables content sniffing,
caching and framing.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from importlib import resources
from typing import Final

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import Route

from quorumlog.node.http.api.errors import error_json
from quorumlog.node.http.server import CERTIFICATE
from quorumlog.node.http.sites import Sites
from quorumlog.node.http.viewers import Viewers
from quorumlog.node.machine.result import Refused
from quorumlog.node.requests.call import Caller
from quorumlog.node.requests.refusal_table import refused_for
from quorumlog.node.requests.runner import CallRunner
from quorumlog.node.security.access import PERMISSIONS
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason

_STATUS_CODES: Final = {
    Reason.BAD_REQUEST: 400,
    Reason.BAD_NAME: 400,
    Reason.UNAUTHENTICATED: 401,
    Reason.PERMISSION_DENIED: 403,
    Reason.UNKNOWN_TOPIC: 404,
    Reason.UNKNOWN_PARTITION: 404,
    Reason.UNKNOWN_GROUP: 404,
    Reason.TOPIC_REPLACED: 404,
    Reason.OFFSET_OUT_OF_RANGE: 404,
    Reason.NOT_CAUGHT_UP: 503,
    Reason.KEY_MISSING: 503,
    Reason.BUSY: 503,
    Reason.NOT_CONFIRMED: 503,
    Reason.SHUTTING_DOWN: 503,
}
# Allows only the page's own files. Trusted Types make the browser refuse to parse any string as markup.
_POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'"
)
_HEADERS: Final = {
    "Content-Security-Policy": _POLICY,
    "Cache-Control": "no-store",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Resource-Policy": "same-origin",
}

Handler = Callable[[Request, Caller], Awaitable[Response]]
_TYPES: Final = {"html": "text/html", "css": "text/css", "js": "text/javascript", "svg": "image/svg+xml"}


class HttpApp:
    """Identifies the caller, runs the handler, and maps refusals to HTTP status codes."""

    def __init__(
        self, sites: Sites, runner: CallRunner, viewers: Viewers, handlers: Mapping[str, Handler]
    ) -> None:
        self._sites = sites
        self._runner = runner
        self._viewers = viewers
        routes = [self._route(path, handler) for path, handler in handlers.items()]
        self.asgi = Starlette(routes=routes, exception_handlers={404: _not_found})

    def _route(self, path: str, handler: Handler) -> Route:
        async def handle(request: Request) -> Response:
            response = await self._respond(request, f"GET {path}", handler)
            for name, value in _HEADERS.items():
                response.headers.setdefault(name, value)
            return response

        return Route(path, handle, methods=["GET"])

    async def _respond(self, request: Request, method: str, handler: Handler) -> Response:
        if request.headers.get("content-length", "0") != "0" or "transfer-encoding" in request.headers:
            # The body is never read, so close the connection to stop the client from sending it.
            return PlainTextResponse("request bodies are not accepted\n", 413, {"Connection": "close"})
        shows_records = PERMISSIONS[method] == Method.RECORDS_CONSUME.permission
        if not self._sites.allows_host(request.headers.get("host", ""), shows_records=shows_records):
            return PlainTextResponse("the Host header does not match this node\n", 421)
        peer = f"{request.client.host}:{request.client.port}" if request.client is not None else "?"
        try:
            self._runner.admit(while_stopping=True)
            viewer = self._viewers.of(method, getattr(request.state, CERTIFICATE, None), peer)
            return await handler(request, viewer)
        except Exception as error:  # noqa: BLE001 - the boundary: errors.py knows each, or logs it
            refused = refused_for(error)
            body = {"reason": refused.reason.value, "message": refused.message}
            return JSONResponse(body, _STATUS_CODES.get(refused.reason, 500))


async def _not_found(request: Request, error: Exception) -> Response:
    """Respond to an unknown path. With `http.records`, requests under /v1 never get here."""
    if not f"{request.scope['path']}/".startswith("/v1/"):
        return PlainTextResponse("Not Found", 404, _HEADERS)
    message = "this node does not serve /v1: set http.records = true, or QUORUMLOG_HTTP__RECORDS=true"
    return Response(error_json(Refused(Reason.BAD_REQUEST, message)), 404, _HEADERS, "application/json")


class PageFiles:
    """Serves the status page's static files from memory, so a package upgrade cannot change them."""

    def __init__(self) -> None:
        self._files = {
            file.name: (file.read_bytes(), media_type)
            for file in resources.files("quorumlog.node.http").joinpath("page").iterdir()
            if (media_type := _TYPES.get(file.name.rpartition(".")[2]))
        }

    @property
    def handlers(self) -> Mapping[str, Handler]:
        return {"/": self._file, "/page/{file}": self._file}

    async def _file(self, request: Request, viewer: Caller) -> Response:
        found = self._files.get(request.path_params.get("file", "index.html"))
        if found is None:
            return PlainTextResponse("file not found\n", 404)
        content, media_type = found
        return Response(content, media_type=media_type)
