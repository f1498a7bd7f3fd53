"""`quorumlog generate`: its YAML means what it should, and its files are the cluster's."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import yaml

from quorumlog.command.generate.alerts import rule_file
from quorumlog.command.main import main
from tests.support.client.clusters import RealCluster
from tests.support.command.running import run, usage_error
from tests.support.node.fixtures import StartNode, start_node

__all__ = ["start_node"]


def test_all_durations_become_shorter() -> None:
    rules = {
        rule.get("alert", rule.get("record")): rule
        for group in yaml.safe_load(rule_file(faster=60))["groups"]
        for rule in group["rules"]
    }
    assert rules["QuorumlogNodeDown"]["for"] == "2000ms"
    assert "[15000ms]" in rules["QuorumlogLeaderChanges"]["expr"]
    assert "14 * 86400" in rules["QuorumlogCertificateExpires"]["expr"], "that is no duration of the rule"


@pytest.mark.slow
async def test_prometheus_scrapes_the_nodes_that_serve_metrics(start_node: StartNode, tmp_path: Path) -> None:
    node = await start_node(http__listen="127.0.0.1:0")
    arguments = (
        "generate",
        "prometheus",
        "-s",
        node.address,
        "--alertmanager",
        "alerts:9093",
        "--interval",
        "30",
    )
    done = await run(None, *arguments)
    assert (done.code, done.err) == (0, "")
    config = yaml.safe_load(done.out)
    assert config["global"]["scrape_interval"] == "30s"
    (job,) = config["scrape_configs"]
    assert job == {
        "job_name": "quorumlog",
        "static_configs": [
            {"targets": [node.node.http_address], "labels": {"cluster": "test", "instance": "n1"}}
        ],
    }
    (alertmanager,) = config["alerting"]["alertmanagers"]
    assert alertmanager["static_configs"] == [{"targets": ["alerts:9093"]}]


@pytest.mark.sample(2)
async def test_a_cluster_without_http_has_nothing_to_scrape(cluster: RealCluster) -> None:
    done = await run(cluster, "generate", "prometheus")
    assert (done.code, done.out) == (1, "")
    assert "set http.listen" in done.err


def test_a_file_that_was_changed_is_not_replaced_unasked(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    directory = tmp_path / "new" / "monitoring"
    file = directory / "quorumlog.rules.yml"
    command = ["generate", "alerts", "-o", str(directory)]
    assert main(command) == 0
    assert capsys.readouterr().out == f"{file}\n"
    assert main(command) == 0, "it is the same"
    file.write_text("groups: []  # ours\n")
    assert main(command) == 2
    assert "needs --yes" in capsys.readouterr().err
    assert file.read_text() == "groups: []  # ours\n"
    assert main([*command, "--yes"]) == 0
    assert file.read_text() == rule_file()


def test_one_dashboard_is_printed_and_all_are_written(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["generate", "grafana", "node"]) == 0
    assert json.loads(capsys.readouterr().out)["title"] == "Quorumlog / Node"
    assert main(["generate", "grafana", "-o", str(tmp_path)]) == 0
    assert sorted(path.stem for path in tmp_path.iterdir()) == ["groups", "node", "overview", "topics"]
    capsys.readouterr()
    assert "expected --output, or one of" in usage_error(("generate", "grafana"), capsys)
    assert "did you mean topics" in usage_error(("generate", "grafana", "topic"), capsys)


def test_a_directory_that_cannot_be_written_is_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "file").write_text("")
    assert main(["generate", "alerts", "-o", str(tmp_path / "file")]) == 1
    assert str(tmp_path / "file") in capsys.readouterr().err
