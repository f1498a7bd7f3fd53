"""The HTTP listener. To save memory, it is imported only if `http.listen` is set."""

from __future__ import annotations

import logging

from quorumlog.node.config.exposure import http_hides_records
from quorumlog.node.config.node_config import Config
from quorumlog.node.http.api.app import RecordsApi
from quorumlog.node.http.app import HttpApp, PageFiles
from quorumlog.node.http.group_views import GroupViews
from quorumlog.node.http.history.history import History
from quorumlog.node.http.history.views import HistoryViews
from quorumlog.node.http.probes import Probes
from quorumlog.node.http.search.live_tail import LiveTails
from quorumlog.node.http.search.views import RecordViews
from quorumlog.node.http.server import Clients, HttpServer
from quorumlog.node.http.sites import Sites
from quorumlog.node.http.topic_views import TopicSizes, TopicViews
from quorumlog.node.http.viewers import Viewers
from quorumlog.node.observe.checks import Checks
from quorumlog.node.observe.metrics import Metrics
from quorumlog.node.peers.status import StatusCollector
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.response_budget import ResponseBudget
from quorumlog.node.security.grants import Grants
from quorumlog.node.security.tls import Certificates
from quorumlog.node.service.services import Services

logger = logging.getLogger("quorumlog.node.http.front")  # stable in log output

# Without writes, every response takes a fraction of a second, and live tails end immediately.
_GRACE_S = 1.0


class HttpListener:
    """Serves the probes, the metrics, the status page and, if enabled, records."""

    def __init__(
        self,
        config: Config,
        raft_group: RaftGroup,
        services: Services,
        statuses: StatusCollector,
        budget: ResponseBudget,
        grants: Grants,
        certificates: Certificates | None,
    ) -> None:
        assert config.http is not None, "the HTTP listener requires http.listen to be set"
        self._endpoint = config.http
        self._statuses = statuses
        self._tls = certificates is not None
        self._checks = Checks(raft_group.consensus, raft_group.readiness)
        self._live_tails = LiveTails(raft_group, services.reads)
        metrics = Metrics(
            raft_group, services.runner.calls, statuses, certificates, str(config.data), services
        )
        self._history = History(raft_group, services.cleaner.stats, statuses.figures_of_peers)
        self._sizes = TopicSizes(raft_group)
        self._handlers = {
            **PageFiles().handlers,
            **Probes(self._checks, metrics, statuses).handlers,
            **TopicViews(raft_group, services.topics, self._sizes, self._history).handlers,
            **RecordViews(raft_group, services, self._live_tails).handlers,
            **GroupViews(raft_group, services, self._history).handlers,
            **HistoryViews(self._history).handlers,
        }
        sites = Sites(config)
        viewers = Viewers(config.cluster, grants, tls=self._tls, hides_records=http_hides_records(config))
        app = HttpApp(sites, services.runner, viewers, self._handlers).asgi
        tls = certificates.serving if certificates is not None else None
        self._api: RecordsApi | None = None
        if config.http_access.records:
            self._api = RecordsApi(raft_group, services, budget, viewers, sites, app)
            self._server = HttpServer(self._endpoint.listen, self._api, tls, Clients(config.limits))
        else:
            self._server = HttpServer(self._endpoint.listen, app, tls)

    async def start(self) -> None:
        """Start responding: the node is live, but not ready. Raises OSError."""
        listening = await self._server.start()
        advertised = self._endpoint.advertised
        address = advertised.with_port(listening.port) if advertised.port == 0 else advertised
        self._statuses.http_address = str(address)

    async def serve(self) -> None:
        """Report that the node is ready."""
        self._checks.unready = ""
        self._history.start()
        if self._api is not None:
            self._api.serve()
        scheme = "https" if self._tls else "http"
        logger.info("the status page is at %s://%s/", scheme, self._statuses.http_address)

    def drain(self) -> None:
        """Prepare for shutdown: fail the readiness probe, and end the streams of records."""
        self._checks.unready = "the node is stopping"
        self._live_tails.stop()
        self._history.stop()
        if self._api is not None:
            self._api.drain()

    def disconnect(self, peer: str) -> bool:
        """Close a peer's connection; return False if it has none here. Thread-safe."""
        return self._server.disconnect(peer)

    async def stop(self, grace_s: float) -> None:
        if self._api is None:
            grace_s = min(grace_s, _GRACE_S)
        await self._server.stop(grace_s)
        self._sizes.stop()
