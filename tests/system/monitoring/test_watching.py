"""Every expression of dashboards and rules, against a real Prometheus that watches three nodes at work."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pytest

from quorumlog.client import Client, Job, UnknownTopic
from quorumlog.command.generate.alerts import ALERTS
from quorumlog.command.generate.dashboards import DASHBOARDS
from tests.support.load import Load
from tests.support.monitoring import Monitoring, Watch
from tests.support.nodes import NodeCluster
from tests.support.waiting import NeverHappened, eventually

# Panels that may be empty, and why.
EMPTY = {"Alarms": "no alarm is raised", "Certificate expires in": "these nodes speak plain text"}
# Series that alerts need and that may be missing, and why.
MISSING = {"quorumlog_tls_certificate_expires_at_timestamp_seconds": "these nodes speak plain text"}

# What may fire on a machine that has too much to do, or since this load has no reader.
BUSY = {
    f"Quorumlog{name}"
    for name in ("GroupLagGrows", "JobsGivenUp", "LeaderChanges", "LoopBlocked", "Overloaded", "SlowFsync")
}

_SELECTOR = re.compile(r"\b((?:\w+:)?quorumlog_\w+(?::\w+)?|process_\w+|up)(\{[^}]*\})?")


@pytest.mark.long
def test_all_expressions_have_data_and_a_dead_node_is_told(
    make_cluster: Any, watch: Watch, request: pytest.FixtureRequest
) -> None:
    cluster: NodeCluster = make_cluster()
    cluster.start()
    cluster.wait_for_leader()
    work(cluster.bootstrap_servers)
    with Load("load", cluster.bootstrap_servers, "orders") as load:
        monitoring = watch(cluster)
        load.wait_for_more()
        nothing_is_left(lambda: panels_without_data(monitoring))
        nothing_is_left(lambda: series_missing(monitoring))
        for rule in monitoring.rules():
            assert rule["health"] == "ok", rule
        assert monitoring.firing() <= BUSY

        dead = cluster.followers()[0]
        cluster[dead].kill()
        told = monitoring.wait_for("QuorumlogNodeDown", "firing", instance=dead)
        assert told["annotations"]["summary"] == f"{dead} is down"
        assert told["annotations"]["runbook"] == "docs/reference/runbooks.md#quorumlognodedown"
        monitoring.wait_for("QuorumlogNoSpareNode", "firing")
        cluster.start(dead)
        monitoring.wait_for("QuorumlogNodeDown", "resolved", instance=dead)
        monitoring.wait_for("QuorumlogNoSpareNode", "resolved")
        load.finish()


def nothing_is_left(look: Callable[[], list[str]]) -> None:
    """Wait until a look finds nothing; fail with what it finds."""
    with suppress(NeverHappened):
        eventually(lambda: not look(), "nothing is left", 20)
    assert look() == []


def work(servers: list[str]) -> None:
    """Do a little of everything that has a panel."""
    with Client(servers) as client:
        for topic in ("orders", "mails", "mails.dead"):
            client.create_topic(topic)
        client.commit_offsets("billing", {("orders", 0): 0})
        queue: Any = client.queue(
            "mails", group="mailer", idle_ms=500, max_attempts=1, dead_letters="mails.dead"
        )
        queue.send(b"nowhere")

        def fail(job: Job[bytes, bytes]) -> None:
            raise ValueError("no address")

        with queue:
            queue.run(fail)
        client.set_quota("*", requests_per_s=50)
        for _ in range(60):
            client.list_topics()
        with suppress(UnknownTopic):
            client.describe_topic("none")


def panels_without_data(monitoring: Monitoring) -> list[str]:
    """Return the queries of panels that are empty, but for EMPTY. Their legends must find their labels."""
    lacking = []
    for name, dashboard in DASHBOARDS.items():
        for panel in dashboard["panels"]:
            for target in panel["targets"]:
                found = monitoring.query(filled_in(target["expr"]))
                if not found and panel["title"] not in EMPTY:
                    lacking.append(f"{name}, {panel['title']}: {target['expr']}")
                for label in re.findall(r"{{(\w+)}}", target["legendFormat"]):
                    assert all(label in sample["metric"] for sample in found), (panel["title"], label)
    return lacking


def filled_in(expr: str) -> str:
    """Return an expression as Grafana sends it: everything is chosen."""
    return re.sub(r"\$\w+", ".*", expr.replace("$__rate_interval", "10s"))


def series_missing(monitoring: Monitoring) -> list[str]:
    """Return what the alerts look at and is not there."""
    needed = set(selectors()) - MISSING.keys()
    return [selector for selector in sorted(needed) if not monitoring.query(selector)]


def selectors() -> Iterator[str]:
    """Yield metrics with their labels, as the alerts name them."""
    for alert in ALERTS:
        for name, labels in _SELECTOR.findall(alert.expr):
            yield name + labels
