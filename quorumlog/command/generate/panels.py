"""Builds Grafana's JSON for panels, variables and dashboards."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal, TypeAlias

Json: TypeAlias = dict[str, Any]

SCHEMA_VERSION: Final = 36  # of Grafana 9; later versions convert it
SOURCE: Final[Json] = {"type": "prometheus", "uid": "${datasource}"}

_COLUMNS: Final = 24
_GREEN: Final = "green"


@dataclass(frozen=True, slots=True)
class Query:
    """A panel's PromQL expression, and the legend template for its series, such as "{{topic}}"."""

    expr: str
    legend: str


@dataclass(frozen=True, slots=True)
class Panel:
    """One Grafana panel. `unit` is a Grafana unit, such as "s" or "bytes".

    Values at or above the threshold `alarming` are red. If `low_is_bad` is true, lower values are red
    instead.
    """

    title: str
    queries: Sequence[Query]
    unit: str = "short"
    about: str = ""
    width: int = 8
    kind: Literal["timeseries", "stat"] = "timeseries"
    is_stacked: bool = False
    alarming: float | None = None
    low_is_bad: bool = False

    @property
    def height(self) -> int:
        """The panel's height, in Grafana grid units."""
        return 4 if self.kind == "stat" else 8


@dataclass(frozen=True, slots=True)
class Variable:
    """A dashboard variable, which offers the values of one label of a metric."""

    name: str
    metric: str
    label: str


def query(expr: str, legend: str = "") -> tuple[Query, ...]:
    """Wrap a single PromQL expression as a panel's tuple of queries."""
    return (Query(expr, legend),)


def dashboard(name: str, about: str, variables: Sequence[Variable], panels: Iterable[Panel]) -> Json:
    """Return a dashboard; panels are placed from left to right."""
    return {
        "uid": f"quorumlog-{name}",
        "title": f"Quorumlog / {name.capitalize()}",
        "description": about,
        "tags": ["quorumlog"],
        "schemaVersion": SCHEMA_VERSION,
        "editable": True,
        "graphTooltip": 1,  # one crosshair for all panels
        "time": {"from": "now-1h", "to": "now"},
        "refresh": "30s",
        "links": [_link_to_others()],
        "templating": {"list": [_source_variable(), *map(_variable, variables)]},
        "panels": list(_placed(panels)),
    }


def _placed(panels: Iterable[Panel]) -> Iterator[Json]:
    x = y = height = 0
    for number, panel in enumerate(panels, 1):
        if x + panel.width > _COLUMNS or (height and panel.height != height):
            x, y, height = 0, y + height, 0
        yield _panel(panel, number, {"x": x, "y": y, "w": panel.width, "h": panel.height})
        x, height = x + panel.width, panel.height


def _panel(panel: Panel, number: int, place: Json) -> Json:
    targets = [
        {
            "refId": chr(ord("A") + each),
            "datasource": SOURCE,
            "expr": shown.expr,
            "legendFormat": shown.legend or "__auto",
            "range": True,
        }
        for each, shown in enumerate(panel.queries)
    ]
    defaults: Json = {"unit": panel.unit, "thresholds": _thresholds(panel)}
    if panel.kind == "timeseries":
        defaults |= {"min": 0, "color": {"mode": "palette-classic"}, "custom": _line(panel)}
    return {
        "id": number,
        "type": panel.kind,
        "title": panel.title,
        "description": panel.about,
        "datasource": SOURCE,
        "gridPos": place,
        "targets": targets,
        "fieldConfig": {"defaults": defaults, "overrides": []},
        "options": _STAT if panel.kind == "stat" else _GRAPH,
    }


_STAT: Final[Json] = {
    "reduceOptions": {"calcs": ["lastNotNull"], "fields": "", "values": False},
    "colorMode": "value",
    "graphMode": "area",
    "textMode": "auto",
    "justifyMode": "auto",
    "orientation": "auto",
}
_GRAPH: Final[Json] = {
    "legend": {"displayMode": "list", "placement": "bottom", "showLegend": True, "calcs": []},
    "tooltip": {"mode": "multi", "sort": "desc"},
}


def _line(panel: Panel) -> Json:
    return {
        "drawStyle": "line",
        "lineWidth": 1,
        "fillOpacity": 40 if panel.is_stacked else 10,
        "showPoints": "never",
        "spanNulls": False,
        "stacking": {"mode": "normal" if panel.is_stacked else "none", "group": "A"},
        "thresholdsStyle": {"mode": "off" if panel.alarming is None else "line"},
    }


def _thresholds(panel: Panel) -> Json:
    before, after = ("red", _GREEN) if panel.low_is_bad else (_GREEN, "red")
    steps: list[Json] = [{"color": _GREEN if panel.alarming is None else before, "value": None}]
    if panel.alarming is not None:
        steps.append({"color": after, "value": panel.alarming})
    return {"mode": "absolute", "steps": steps}


def _source_variable() -> Json:
    return {"type": "datasource", "name": "datasource", "label": "Prometheus", "query": "prometheus"}


def _variable(variable: Variable) -> Json:
    """Return Grafana's JSON for a multi-select variable, whose "All" also matches unlabelled series."""
    chosen = "" if variable.name == "cluster" else '{cluster=~"$cluster"}'
    values = f"label_values({variable.metric}{chosen}, {variable.label})"
    return {
        "type": "query",
        "name": variable.name,
        "label": variable.name.capitalize(),
        "datasource": SOURCE,
        "definition": values,
        "query": {"query": values, "refId": "StandardVariableQuery"},
        "refresh": 2,  # with the time range
        "sort": 1,
        "multi": True,
        "includeAll": True,
        "allValue": ".*",
        "current": {"text": ["All"], "value": ["$__all"]},
    }


def _link_to_others() -> Json:
    return {
        "type": "dashboards",
        "title": "Quorumlog",
        "tags": ["quorumlog"],
        "asDropdown": False,
        "includeVars": True,
        "keepTime": True,
        "icon": "external link",
        "tooltip": "",
        "url": "",
    }
