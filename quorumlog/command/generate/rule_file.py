"""The rule file for Prometheus."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final

from quorumlog.command.generate.alerts import (
    CLUSTER_ALERTS,
    HOST_ALERTS,
    RECORDINGS,
    WORK_ALERTS,
    Alert,
)
from quorumlog.command.generate.yaml_text import Value, to_yaml

NAME: Final = "quorumlog.rules.yml"
RUNBOOKS: Final = "docs/runbooks.md"

_HEAD: Final = "# Made by `quorumlog generate alerts`: change command/generate/alerts.py, not this file.\n"
_UNITS_MS: Final = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_WINDOW = re.compile(r"(?<=\[)[^\]]+(?=\])|(?<=\boffset )\w+")


def rule_file(runbooks: str = "", faster: int = 1) -> str:
    """Return the file as text.

    `runbooks`: the address of the page; "": it is named as a file of the project. `faster`: all durations are
    so many times shorter, to try the alerts out.
    """
    recordings: list[Value] = [
        {"record": each.record, "expr": _hastened(each.expr, faster)} for each in RECORDINGS
    ]
    groups: dict[str, list[Value]] = {
        "quorumlog.recorded": recordings,
        "quorumlog.cluster": list(_rules(CLUSTER_ALERTS, runbooks, faster)),
        "quorumlog.hosts": list(_rules(HOST_ALERTS, runbooks, faster)),
        "quorumlog.work": list(_rules(WORK_ALERTS, runbooks, faster)),
    }
    return _HEAD + to_yaml({"groups": [{"name": name, "rules": rules} for name, rules in groups.items()]})


def anchor_of(alert: Alert) -> str:
    """Return the anchor of an alert's section on the page of runbooks."""
    return alert.name.lower()


def _rules(alerts: Iterable[Alert], runbooks: str, faster: int) -> Iterable[Mapping[str, Value]]:
    for alert in alerts:
        rule: dict[str, Value] = {"alert": alert.name, "expr": _hastened(alert.expr, faster)}
        if alert.wait:
            rule["for"] = _shorter(alert.wait, faster)
        rule["labels"] = {"severity": alert.severity}
        link = f"{runbooks or RUNBOOKS}#{anchor_of(alert)}"
        rule["annotations"] = {
            "summary": alert.summary,
            "description": alert.description,
            "runbook_url" if runbooks else "runbook": link,
        }
        yield rule


def _hastened(expr: str, faster: int) -> str:
    """Return an expression with shorter windows."""
    return _WINDOW.sub(lambda window: _shorter(window[0], faster), expr)


def _shorter(duration: str, faster: int) -> str:
    if faster == 1:
        return duration
    match = re.fullmatch(r"(\d+)(ms|[smhd])", duration)
    assert match is not None, duration
    return f"{max(1, int(match[1]) * _UNITS_MS[match[2]] // faster)}ms"
