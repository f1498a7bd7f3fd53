"""deploy/kubernetes: what Helm and kustomize make of it fits the published schemas and our settings."""

from __future__ import annotations

import argparse
import shutil
import subprocess
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import pytest
import yaml

from quorumlog.command.generate.alerts import JOB, rule_file
from quorumlog.node.config.node_config import add_flags, build, gather
from tests.support.pods import environment_of, page_section

TOP = Path(__file__).parents[3]
KUBERNETES = TOP / "deploy" / "kubernetes"
CHART = KUBERNETES / "chart"
VERSIONS = ("1.27", "1.37")  # the oldest in Chart.yaml, and the newest with a schema

# No schemas of these are in the package: their operators bring them.
CUSTOM = ("cert-manager.io/v1", "monitoring.coreos.com/v1", "kustomize.config.k8s.io/v1beta1")

EVERYTHING = {
    "settings": {
        "log.retention_age": "7d",
        "log.retention_bytes": 10_000_000_000,
        "login.listen": "0.0.0.0:9654",
        "peers": "dns:orders-{0..4}.orders-headless:9651",
    },
    "storage": {"class": "fast"},
    "livenessProbe": {"failureThreshold": 10},
    "shareHosts": True,
    "kafka": {"enabled": True},
    "s3": {"secret": "bucket", "endpoint": "https://store.example", "region": "eu-west-1"},
    "serviceAccount": {
        "create": True,
        "annotations": {"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/q"},
    },
    "tls": {"enabled": True, "issuer": "ours"},
    "serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
    "prometheusRule": {"enabled": True, "labels": {"role": "alerts"}},
    "pod": {"nodeSelector": {"disk": "fast"}, "priorityClassName": "high"},
}

Document = Mapping[str, Any]


def ordered(documents: Iterable[Document | None]) -> list[Document]:
    """Return the documents without empty ones, by kind and name."""
    there = [document for document in documents if document]
    return sorted(there, key=lambda document: (document["kind"], document["metadata"]["name"]))


def written(directory: Path) -> list[Document]:
    """Return the documents of a base, with its subdirectories."""
    files = [file for file in directory.rglob("*.yaml") if file.name != "kustomization.yaml"]
    return ordered(document for file in files for document in yaml.safe_load_all(file.read_text()))


def rendered(helm: str, tmp_path: Path, values: Any = None, release: str = "quorumlog") -> list[Document]:
    """Return what Helm makes of the chart, without TLS unless `values` choose otherwise."""
    file = tmp_path / "values.yaml"
    file.write_text(yaml.safe_dump({"insecurePlaintext": True} | (values or {})))
    command = [helm, "template", release, str(CHART), "--namespace", "default", "--values", str(file)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return ordered(yaml.safe_load_all(done.stdout))


def check(documents: Iterable[Document]) -> None:
    """Check documents against the schemas, strictly: a name that does not exist is an error."""
    try:
        import kubernetes_validate
    except ImportError:
        pytest.skip('there is no package kubernetes-validate: pip install --editable ".[kubernetes]"')
    for document in documents:
        if document["apiVersion"] not in CUSTOM:
            for version in VERSIONS:
                kubernetes_validate.validate(dict(document), version, strict=True)


@pytest.mark.parametrize("variant", ["insecure", "tls"])
def test_the_bases_are_what_helm_makes_of_the_chart(helm: str, tmp_path: Path, variant: str) -> None:
    has_tls = variant == "tls"
    values = {
        "tls": {"enabled": has_tls},
        "insecurePlaintext": not has_tls,
        "serviceMonitor": {"enabled": True},
    }
    assert rendered(helm, tmp_path, values) == written(KUBERNETES / variant)


@pytest.mark.parametrize("variant", ["insecure", "tls", "insecure/monitoring", "tls/monitoring"])
def test_kustomize_builds_what_fits_the_schemas(kubectl: str, variant: str) -> None:
    command = [kubectl, "kustomize", str(KUBERNETES / variant)]
    text = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    documents = ordered(yaml.safe_load_all(text))
    assert documents
    check(documents)


def test_the_patch_of_the_page_sets_the_size_of_the_volumes(kubectl: str, tmp_path: Path) -> None:
    shutil.copytree(KUBERNETES / "insecure", tmp_path / "base")
    patch = page_section("Grow the volumes", language="yaml").text
    (tmp_path / "kustomization.yaml").write_text(f"resources: [base]\n{patch}")
    assert "storage: 200Gi" in subprocess.check_output([kubectl, "kustomize", str(tmp_path)], text=True)


def test_with_all_values_set_the_chart_fits_the_schemas(helm: str, tmp_path: Path) -> None:
    documents = rendered(helm, tmp_path, EVERYTHING, "orders")
    check(documents)
    assert "quorumlog-0" not in yaml.safe_dump_all(documents)
    assert {document["metadata"]["name"].partition("-")[0] for document in documents} == {"orders"}


def test_settings_of_a_node_are_values_of_the_chart(helm: str, tmp_path: Path) -> None:
    values = {"settings": {"log.retention_age": "7d", "peers": "dns:orders-{0..4}.orders-headless:9651"}}
    documents = rendered(helm, tmp_path, values, "orders")
    (pods,) = (document for document in documents if document["kind"] == "StatefulSet")
    containers = pods["spec"]["template"]["spec"]["containers"]
    names = [each["name"] for each in containers[0]["env"]]
    assert len(names) == len(set(names))
    parser = argparse.ArgumentParser()
    add_flags(parser)
    image = {"QUORUMLOG_CLIENT__LISTEN": "0.0.0.0:9650", "QUORUMLOG_PEER__LISTEN": "0.0.0.0:9651"}
    config = build(gather(parser.parse_args([]), {**image, **environment_of(containers[0], "orders-1")}))
    assert config.log.retention.age_s == 7 * 86_400
    assert list(config.members) == [f"orders-{number}" for number in range(5)]
    assert str(config.client.advertised) == "orders-1.orders-headless.default.svc:9650"


def test_numbers_the_login_port_and_a_full_disk(helm: str, tmp_path: Path) -> None:
    documents = rendered(helm, tmp_path, EVERYTHING, "orders")
    specs = {(each["kind"], each["metadata"]["name"]): each.get("spec", {}) for each in documents}
    (container,) = specs["StatefulSet", "orders"]["template"]["spec"]["containers"]
    environment = environment_of(container, "orders-1")
    assert environment["QUORUMLOG_LOG__RETENTION_BYTES"] == "10000000000"
    assert environment["QUORUMLOG_LOGIN__ADVERTISED"] == "orders-1.orders-headless.default.svc:9654"
    assert {"name": "login", "containerPort": 9654} in container["ports"]
    for name in ("orders", "orders-headless"):
        assert {"name": "login", "port": 9654, "targetPort": "login"} in specs["Service", name]["ports"]
    assert {"port": "login"} in specs["NetworkPolicy", "orders"]["ingress"][0]["ports"]
    assert container["readinessProbe"]["httpGet"]["path"] == "/readyz?exclude=disk_space"


@pytest.mark.parametrize("variant", ["insecure", "tls"])
def test_a_frozen_node_is_killed_within_15_seconds(variant: str) -> None:
    (pods,) = (each for each in written(KUBERNETES / variant) if each["kind"] == "StatefulSet")
    (container,) = pods["spec"]["template"]["spec"]["containers"]
    probe = container["livenessProbe"]
    period_s, timeout_s = probe["periodSeconds"], probe["timeoutSeconds"]
    tolerated_s = (probe["failureThreshold"] - 1) * max(period_s, timeout_s) + timeout_s
    # preStop uses up the grace period, and the kubelet then waits 2 s between SIGTERM and SIGKILL.
    assert period_s + tolerated_s + probe["terminationGracePeriodSeconds"] + 2 <= 15
    assert tolerated_s >= 9, "an election on a slow disk blocks the event loop for seconds"


def test_kafka_clients_reach_each_pod_by_its_name(helm: str, tmp_path: Path) -> None:
    assert "kafka" not in yaml.safe_dump_all(rendered(helm, tmp_path)).lower()
    documents = rendered(helm, tmp_path, {"kafka": {"enabled": True}}, "orders")
    specs = {(each["kind"], each["metadata"]["name"]): each["spec"] for each in documents}
    (container,) = specs["StatefulSet", "orders"]["template"]["spec"]["containers"]
    environment = environment_of(container, "orders-1")
    assert environment["QUORUMLOG_KAFKA__LISTEN"] == "0.0.0.0:9092"
    assert environment["QUORUMLOG_KAFKA__ADVERTISED"] == "orders-1.orders-headless.default.svc:9092"
    assert {"name": "kafka", "containerPort": 9092} in container["ports"]
    for name in ("orders", "orders-headless"):
        assert {"name": "kafka", "port": 9092, "targetPort": "kafka"} in specs["Service", name]["ports"]
    assert {"port": "kafka"} in specs["NetworkPolicy", "orders"]["ingress"][0]["ports"]


def test_nodes_get_access_to_the_object_store(helm: str, tmp_path: Path) -> None:
    plain = yaml.safe_dump_all(rendered(helm, tmp_path))
    assert not any(word in plain for word in ("AWS_", "envFrom", "serviceAccountName"))
    kinds = {each["kind"]: each for each in rendered(helm, tmp_path, EVERYTHING, "orders")}
    pod, account = kinds["StatefulSet"]["spec"]["template"]["spec"], kinds["ServiceAccount"]["metadata"]
    (container,) = pod["containers"]
    environment = environment_of(container, "orders-1")
    assert environment["AWS_ENDPOINT_URL"] == "https://store.example"
    assert environment["AWS_DEFAULT_REGION"] == "eu-west-1"
    assert container["envFrom"] == [{"secretRef": {"name": "bucket"}}]
    assert pod["serviceAccountName"] == account["name"]
    assert account["annotations"] == {"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/q"}
    assert "Egress" not in kinds["NetworkPolicy"]["spec"]["policyTypes"]


@pytest.mark.quick
def test_the_chart_labels_its_targets_and_installs_the_rules_for_them(helm: str, tmp_path: Path) -> None:
    """tests/system/monitoring/test_scraping.py gives both to Prometheus."""
    kinds = {each["kind"]: each for each in rendered(helm, tmp_path, EVERYTHING, "orders")}
    (endpoint,) = kinds["ServiceMonitor"]["spec"]["endpoints"]
    labels = {each["targetLabel"]: each.get("replacement") for each in endpoint["relabelings"]}
    assert labels == {"job": JOB, "cluster": None, "instance": None}
    assert kinds["PrometheusRule"]["spec"] == yaml.safe_load(rule_file(cluster="default/orders"))
    assert kinds["PrometheusRule"]["metadata"]["labels"]["role"] == "alerts"


@pytest.mark.quick
def test_the_cluster_label_can_be_set(helm: str, tmp_path: Path) -> None:
    kinds = {
        each["kind"]: each for each in rendered(helm, tmp_path, EVERYTHING | {"clusterLabel": "eu/prod"})
    }
    (endpoint,) = kinds["ServiceMonitor"]["spec"]["endpoints"]
    assert {"action": "replace", "targetLabel": "cluster", "replacement": "eu/prod"} in endpoint[
        "relabelings"
    ]
    assert kinds["PrometheusRule"]["spec"] == yaml.safe_load(rule_file(cluster="eu/prod"))


@pytest.mark.quick
def test_the_chart_makes_the_user_choose_tls_or_plaintext(helm: str) -> None:
    done = subprocess.run([helm, "template", "q", str(CHART)], capture_output=True, text=True, check=False)
    assert done.returncode != 0
    assert "tls.enabled=true" in done.stderr
    assert "insecurePlaintext=true" in done.stderr


@pytest.mark.quick
@pytest.mark.parametrize("variant", ["insecure", "tls"])
def test_only_labelled_pods_are_admitted_and_only_one_base_is_plaintext(variant: str) -> None:
    documents = written(KUBERNETES / variant)
    specs = {each["kind"]: each["spec"] for each in documents}
    ports_by_label: dict[str, list[str] | None] = {}
    for rule in specs["NetworkPolicy"]["ingress"]:
        for source in rule["from"]:
            assert source.get("namespaceSelector", source["podSelector"]) == source["podSelector"]
            label = max(source["podSelector"]["matchLabels"])
            ports_by_label[label] = [each["port"] for each in rule["ports"]] if "ports" in rule else None
    assert ports_by_label == {
        "quorumlog-client": ["grpc", "http", "wire"],
        "quorumlog-monitoring": ["http"],
        "app.kubernetes.io/name": None,
    }
    assert ("INSECURE_PLAINTEXT" in yaml.safe_dump_all(documents)) == (variant == "insecure")


@pytest.mark.quick
@pytest.mark.parametrize("variant", ["insecure", "tls"])
def test_a_change_starts_a_rollout_that_the_hook_can_hold_up(variant: str) -> None:
    (spec,) = (each["spec"] for each in written(KUBERNETES / variant) if each["kind"] == "StatefulSet")
    pod = spec["template"]["spec"]
    assert spec["updateStrategy"]["type"] == "RollingUpdate"
    assert pod["terminationGracePeriodSeconds"] == 7 * 86_400
    command = pod["containers"][0]["lifecycle"]["preStop"]["exec"]["command"]
    assert command[-1] == (CHART / "pre_stop.py").read_text()


@pytest.mark.quick
def test_a_renewal_of_the_authority_keeps_its_key() -> None:
    (spec,) = (each["spec"] for each in written(KUBERNETES / "tls") if each["spec"].get("isCA"))
    assert spec["privateKey"]["rotationPolicy"] == "Never"


@pytest.mark.parametrize("values", [{}, {"prometheusRule": None}], ids=["default", "of an earlier release"])
def test_the_rules_are_optional(helm: str, tmp_path: Path, values: object) -> None:
    assert "PrometheusRule" not in {each["kind"] for each in rendered(helm, tmp_path, values)}


@pytest.mark.quick
def test_helm_finds_no_fault_and_refuses_unknown_values(helm: str) -> None:
    chart = [str(CHART), "--set", "tls.enabled=true"]
    subprocess.run([helm, "lint", "--strict", *chart], check=True, capture_output=True)
    command = [helm, "template", "quorumlog", *chart, "--set", "storage.sise=1Gi"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode != 0
    assert "sise" in done.stderr
