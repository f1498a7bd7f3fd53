"""Each scrape configuration that we ship gives a real Prometheus the labels that alerts and dashboards need.

The Prometheus operator does not run here. `operator_job` follows its documentation of a ServiceMonitor.
"""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from quorumlog.command.generate.alerts import rule_file
from quorumlog.command.generate.dashboards import DASHBOARDS
from tests.support.monitoring import Prometheus, generate, program
from tests.support.nodes import NodeCluster, free_ports
from tests.support.waiting import NeverHappened, eventually, stays

DEPLOY = Path(__file__).parents[3] / "deploy"

Json = dict[str, Any]


@dataclass(frozen=True)
class Watched:
    """What one cluster adds to a Prometheus. `labels` are those of each node in service discovery."""

    cluster: str  # the label that it must get
    job: Json
    labels: Mapping[str, Json]
    rules: str


def static_job(config: str, cluster: str) -> Watched:
    """A second cluster joins the same job, with another label `cluster`."""
    (job,) = yaml.safe_load(config)["scrape_configs"]
    targets = [each["labels"] | {"cluster": cluster} for each in job.pop("static_configs")]
    return Watched(cluster, job, {each["instance"]: each for each in targets}, rule_file())


def generated(nodes: NodeCluster, name: str) -> Watched:
    config = generate("prometheus", "-s", ",".join(nodes.bootstrap_servers))
    assert "cluster: " in config
    return static_job(config, name)


def compose(nodes: NodeCluster, name: str) -> Watched:
    return static_job((DEPLOY / "prometheus" / "prometheus.yml").read_text(), name)


def operator_job(manifests: str, nodes: NodeCluster, namespace: str) -> Watched:
    documents = [each for each in yaml.safe_load_all(manifests) if each]
    (monitor,) = (each["spec"] for each in documents if each["kind"] == "ServiceMonitor")
    services = (each["metadata"] for each in documents if each["kind"] == "Service")
    selector = monitor["selector"]["matchLabels"].items()
    (service,) = (each for each in services if selector <= each["labels"].items())
    labels = {"job": service["name"], "service": service["name"], "namespace": namespace}
    labels["__meta_kubernetes_namespace"] = namespace
    for name, value in service["labels"].items():
        labels["__meta_kubernetes_service_label_" + re.sub(r"\W", "_", name)] = value
    (endpoint,) = monitor["endpoints"]
    relabelings = [
        {re.sub("([A-Z])", r"_\1", key).lower(): value for key, value in each.items()}
        for each in endpoint.get("relabelings", [])
    ]
    job = {"job_name": f"serviceMonitor/{namespace}/quorumlog/0", "relabel_configs": relabelings}
    pods = {node.node_id: {"pod": node.node_id, "__meta_kubernetes_pod_name": node.node_id} for node in nodes}
    rules = [yaml.safe_dump(each["spec"]) for each in documents if each["kind"] == "PrometheusRule"]
    targets = {name: labels | pod for name, pod in pods.items()}
    return Watched(f"{namespace}/quorumlog", job, targets, rules[0] if rules else rule_file())


def kustomized(variant: str, nodes: NodeCluster, namespace: str) -> Watched:
    files = ("services.yaml", "monitoring/service-monitor.yaml")
    manifests = "---\n".join((DEPLOY / "kubernetes" / variant / name).read_text() for name in files)
    return operator_job(manifests, nodes, namespace)


def chart(nodes: NodeCluster, namespace: str) -> Watched:
    command = [program("helm"), "template", "quorumlog", DEPLOY / "kubernetes" / "chart", "-n", namespace]
    command += ["--set", "insecurePlaintext=true,serviceMonitor.enabled=true,prometheusRule.enabled=true"]
    manifests = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    return operator_job(manifests, nodes, namespace)


WAYS = {
    "generated": generated,
    "compose": compose,
    "insecure": partial(kustomized, "insecure"),
    "tls": partial(kustomized, "tls"),
    "chart": chart,
}


class Discovery:
    """The targets of one cluster, in a file that Prometheus watches."""

    def __init__(self, directory: Path, nodes: NodeCluster, watched: Watched) -> None:
        self.path = directory / f"{watched.cluster.replace('/', '-')}.json"
        self.watched = watched
        self._addresses = {node.node_id: node.environment["QUORUMLOG_HTTP__LISTEN"] for node in nodes}
        self.keep(*self._addresses)

    def keep(self, *names: str) -> None:
        targets = [
            {"targets": [self._addresses[name]], "labels": self.watched.labels[name]} for name in names
        ]
        new = self.path.with_suffix(".new")
        new.write_text(json.dumps(targets))
        new.rename(self.path)


def configure(directory: Path, *clusters: Discovery) -> None:
    """Write prometheus.yml. Alerts fire without waiting: quorumlog.test.yml tests the waits."""
    jobs: dict[str, Json] = {}
    for each in clusters:
        job = jobs.setdefault(each.watched.job["job_name"], {**each.watched.job, "file_sd_configs": []})
        job["file_sd_configs"].append({"files": [str(each.path)], "refresh_interval": "1s"})
    for number, rules in enumerate({each.watched.rules for each in clusters}):
        (directory / f"{number}.rules.yml").write_text(re.sub(r"\bfor: \w+", "for: 0s", rules))
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["*.rules.yml"],
        "scrape_configs": list(jobs.values()),
    }
    (directory / "prometheus.yml").write_text(json.dumps(config))


def becomes(look: Callable[[], object], expected: object) -> None:
    with suppress(NeverHappened):
        eventually(lambda: look() == expected, "it is as expected", 40)
        return
    assert look() == expected


def labels_of(prometheus: Prometheus, expr: str, *names: str) -> list[tuple[str, ...]]:
    return sorted(tuple(each["metric"].get(name, "") for name in names) for each in prometheus.query(expr))


def raised(prometheus: Prometheus) -> list[tuple[str, str, str]]:
    """Return the outage alerts of each rule. Unlike the series ALERTS, this shows duplicates."""
    alerts = (alert["labels"] for rule in prometheus.rules() for alert in rule.get("alerts", ()))
    found = ((each["alertname"], each.get("cluster", ""), each.get("instance", "")) for each in alerts)
    return sorted(each for each in found if each[0] in ("QuorumlogNoLeader", "QuorumlogNodeDown"))


@pytest.mark.parametrize("way", WAYS)
def test_an_outage_raises_alerts_for_its_own_cluster(way: str, make_cluster: Any, tmp_path: Path) -> None:
    """Both clusters have the same name, and a node n1."""
    nodes, others = make_cluster(), make_cluster(1, name="others")
    for each in (nodes, others):
        each.start()
        each.wait_for_leader()
    directory = tmp_path / "monitoring"
    directory.mkdir()
    discovery = Discovery(directory, nodes, WAYS[way](nodes, "shop"))
    bystander = Discovery(directory, others, WAYS[way](others, "bank"))
    configure(directory, discovery, bystander)
    shop, bank = discovery.watched.cluster, bystander.watched.cluster
    with Prometheus(directory, *free_ports(1)) as prometheus:
        alerts = partial(raised, prometheus)
        targets = partial(labels_of, prometheus, "up", "cluster", "instance")
        variables = {each["name"]: each for each in DASHBOARDS["node"]["templating"]["list"]}
        assert variables["cluster"]["definition"] == "label_values(quorumlog_build_info, cluster)"
        choices = partial(labels_of, prometheus, "quorumlog_build_info", "cluster", "instance")
        becomes(choices, [(bank, "n1"), (shop, "n1"), (shop, "n2"), (shop, "n3")])
        (panel,) = (each for each in DASHBOARDS["overview"]["panels"] if each["title"] == "Nodes up")
        nodes_up = panel["targets"][0]["expr"].replace("$cluster", shop)
        becomes(lambda: [each["value"][1] for each in prometheus.query(nodes_up)], ["3"])
        becomes(alerts, [])

        nodes["n3"].kill()
        becomes(alerts, [("QuorumlogNodeDown", shop, "n3")])
        discovery.keep("n1", "n2")
        becomes(targets, [(bank, "n1"), (shop, "n1"), (shop, "n2")])
        # Only an alert about a target has the label `pod`.
        missing = 'ALERTS{alertname="QuorumlogNodeDown", pod=""}'
        becomes(partial(labels_of, prometheus, missing, "cluster", "instance"), [(shop, "n3")])

        nodes.kill_all()
        down = [("QuorumlogNodeDown", shop, name) for name in ("n1", "n2")]
        becomes(alerts, [("QuorumlogNoLeader", shop, ""), *down])
        discovery.keep()
        becomes(targets, [(bank, "n1")])
        becomes(alerts, [("QuorumlogNoLeader", shop, "")])
        stays(lambda: ("QuorumlogNoLeader", shop, "") in alerts(), "the critical alert fires")
        assert {rule["health"] for rule in prometheus.rules()} == {"ok"}
