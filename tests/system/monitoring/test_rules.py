"""The rules and dashboards as files: promtool accepts them, and nothing is left out of the pages."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from quorumlog.command.generate.alerts import ALERTS, RECORDINGS, rule_file
from quorumlog.command.generate.dashboards import DASHBOARDS
from tests.support.monitoring import program
from tests.support.waiting import UNIT_S

TOP = Path(__file__).parents[3]
FILES = TOP / "deploy" / "prometheus"
TESTS = [FILES / "quorumlog.test.yml", FILES / "day-long.test.yml"]
each_file = pytest.mark.parametrize("file", TESTS, ids=lambda file: file.name)


def promtool(*arguments: str | Path) -> str:
    command = [program("promtool"), *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60 * UNIT_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.quick
def test_promtool_accepts_the_committed_files() -> None:
    checked = promtool("check", "config", FILES / "prometheus.yml")
    assert f"{len(ALERTS) + len(RECORDINGS)} rules found" in checked


@pytest.mark.parametrize("faster", [7, 60, 1000])
def test_promtool_accepts_rules_that_are_faster(faster: int, tmp_path: Path) -> None:
    rules = tmp_path / "quorumlog.rules.yml"
    rules.write_text(rule_file("https://wiki.example/runbooks.html", faster))
    promtool("check", "rules", rules)
    assert "runbook_url: https://wiki.example/runbooks.html#quorumlognoleader\n" in rules.read_text()


@pytest.mark.quick
@each_file
def test_each_alert_waits_fires_and_clears(file: Path) -> None:
    promtool("test", "rules", file)


@pytest.mark.quick
@each_file
def test_no_case_has_so_many_steps_that_promtool_times_out_on_a_busy_machine(file: Path) -> None:
    def minutes(duration: str) -> int:
        return sum(
            int(n) * {"m": 1, "h": 60, "d": 1440}[unit] for n, unit in re.findall(r"(\d+)(.)", duration)
        )

    tests = yaml.safe_load(file.read_text())
    for test in tests["tests"]:
        last = max(minutes(each["eval_time"]) for each in test["promql_expr_test"])
        assert last / minutes(tests["evaluation_interval"]) <= 200, test["name"]


@each_file
def test_the_rules_for_one_cluster_ignore_all_others(file: Path, tmp_path: Path) -> None:
    """Every input of the alerts' tests is of another cluster, so no alert fires."""
    (tmp_path / "quorumlog.rules.yml").write_text(rule_file(cluster="another"))
    tests = yaml.safe_load(file.read_text())
    for test in tests["tests"]:
        times = [each["eval_time"] for each in test["promql_expr_test"]]
        test["promql_expr_test"] = [{"eval_time": time, "expr": "ALERTS"} for time in times]
    (tmp_path / "test.yml").write_text(yaml.safe_dump(tests))
    promtool("test", "rules", tmp_path / "test.yml")


@each_file
def test_the_rules_for_one_cluster_raise_its_alerts(file: Path, tmp_path: Path) -> None:
    (tmp_path / "quorumlog.rules.yml").write_text(rule_file(cluster="orders"))
    promtool("test", "rules", shutil.copy(file, tmp_path))


def test_each_alert_has_such_a_test() -> None:
    tests = [test for file in TESTS for test in yaml.safe_load(file.read_text())["tests"]]
    tested = {test["name"].split(",")[0] for test in tests}
    assert tested == {alert.name for alert in ALERTS}


# Dashboards. Grafana itself is not here: these are the fields of its published schema that we use.

FIELDS = {
    "dashboard": (
        "uid title description tags schemaVersion editable graphTooltip time refresh links templating panels"
    ),
    "panel": "id type title description datasource gridPos targets fieldConfig options",
    "target": "refId datasource expr legendFormat range",
    "variable": "type name label datasource definition query refresh sort multi includeAll allValue current",
    "link": "type title tags asDropdown includeVars keepTime icon tooltip url",
}
UNITS = {"short", "s", "bytes", "Bps", "cps", "reqps", "percentunit"}


def check_fields(value: dict[str, Any], kind: str) -> None:
    assert value.keys() <= set(FIELDS[kind].split()), kind


@pytest.mark.parametrize("name", DASHBOARDS)
def test_a_dashboard_has_the_form_that_grafana_reads(name: str) -> None:
    dashboard = json.loads((TOP / "deploy" / "grafana" / f"{name}.json").read_text())
    check_fields(dashboard, "dashboard")
    assert 8 <= len(dashboard["uid"]) <= 40
    for link in dashboard["links"]:
        check_fields(link, "link")
    variables = dashboard["templating"]["list"]
    for variable in variables:
        check_fields(variable, "variable")
    known = {variable["name"] for variable in variables} | {"__rate_interval"}
    numbers = [panel["id"] for panel in dashboard["panels"]]
    assert len(set(numbers)) == len(numbers)
    for panel in dashboard["panels"]:
        check_fields(panel, "panel")
        assert panel["type"] in ("timeseries", "stat")
        assert panel["fieldConfig"]["defaults"]["unit"] in UNITS
        assert [target["refId"] for target in panel["targets"]] == ["A", "B"][: len(panel["targets"])]
        for target in panel["targets"]:
            check_fields(target, "target")
            assert set(re.findall(r"\$(\w+)", target["expr"])) <= known
    assert len(set(cells(dashboard))) == len(list(cells(dashboard))), "panels lie on each other"


def cells(dashboard: dict[str, Any]) -> Iterator[tuple[int, int]]:
    """Yield the cells of the grid that panels take."""
    for panel in dashboard["panels"]:
        place = panel["gridPos"]
        assert place["x"] + place["w"] <= 24
        for x in range(place["x"], place["x"] + place["w"]):
            yield from ((x, y) for y in range(place["y"], place["y"] + place["h"]))
