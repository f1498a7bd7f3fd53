"""HTTP endpoints for the node's history."""

from __future__ import annotations

from collections.abc import Mapping

from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from quorumlog.node.http import query
from quorumlog.node.http.app import Handler
from quorumlog.node.http.history.events import KINDS
from quorumlog.node.http.history.history import History
from quorumlog.node.http.viewers import UNAUTHENTICATED_CALLER
from quorumlog.node.requests.call import Caller
from quorumlog.node.service.authorization import sees_all_topics


class HistoryViews:
    """Serves the status page's charts and recent events, and the identity of the user who views it."""

    def __init__(self, history: History) -> None:
        self._history = history

    @property
    def handlers(self) -> Mapping[str, Handler]:
        return {"/history": self._series, "/events": self._events, "/whoami": self._whoami}

    async def _series(self, request: Request, viewer: Caller) -> Response:
        return JSONResponse(self._history.of_node(with_traffic=sees_all_topics(viewer)))

    async def _events(self, request: Request, viewer: Caller) -> Response:
        kind = query.choice(request, "kind", ("all", *KINDS))
        seen = [
            # Gaps would reveal hidden events.
            {name: value for name, value in event._asdict().items() if name != "number"}
            for event in self._history.events.newest_first()
            if kind in ("all", event.kind) and (not event.topic or viewer.sees(event.topic))
        ]
        return JSONResponse({"count": len(seen), "events": seen[query.rows(request)]})

    async def _whoami(self, request: Request, viewer: Caller) -> Response:
        name = viewer.identity.name if viewer.identity is not None else None
        return JSONResponse(
            {"client": name, "known": viewer is not UNAUTHENTICATED_CALLER, "node_id": self._history.node_id}
        )
