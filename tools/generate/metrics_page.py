"""Generates the tables of docs/reference/metrics.md from the catalogues of the node and the client."""

from __future__ import annotations

from quorumlog.client.metrics import catalogue as client
from quorumlog.client.metrics.prometheus import family_name
from quorumlog.node.observe import catalogue as node
from tools.generate import DOCS, Files, with_sections
from tools.generate.markdown import prose, table

PAGE = DOCS / "reference" / "metrics.md"


def _node_row(metric: node.Definition) -> tuple[str, ...]:
    return f"`{node.PREFIX}{metric.name}`", metric.kind, ", ".join(metric.labels), prose(metric.help)


def _client_row(metric: client.Metric, kind: str) -> tuple[str, ...]:
    """Return a row without the prefixes and the label that all metrics of a client share."""
    suffix = "_total" if kind == "counter" else ""
    return (
        f"`{family_name(metric).removeprefix('quorumlog_client_')}{suffix}`",
        f"`{metric.name.removeprefix('quorumlog.client.')}`",
        kind,
        ", ".join(label for label in metric.labels if label != "client_id"),
        prose(metric.help),
    )


def files() -> Files:
    """Yield the page."""
    sections = {
        subject: table(("Metric", "Type", "Labels", "Meaning"), map(_node_row, metrics))
        for subject, metrics in node.BY_SUBJECT.items()
    }
    kinds = {"counter": client.COUNTERS, "histogram": client.HISTOGRAMS, "gauge": client.GAUGES}
    rows = [_client_row(metric, kind) for kind, metrics in kinds.items() for metric in metrics]
    sections["client"] = table(("Prometheus", "OpenTelemetry", "Type", "More labels", "Meaning"), rows)
    yield PAGE, with_sections(PAGE.read_text(), sections)
