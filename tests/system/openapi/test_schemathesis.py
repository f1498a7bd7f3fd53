"""Requests that schemathesis derives from the OpenAPI document get the responses that it describes."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from quorumlog.testing.cluster import LocalCluster
from tests.support.seeds import seed_for
from tests.support.web import fetch

# Random names would only find unknown topics, and a long poll is no fault.
CONFIG = """
[parameters]
"path.topic" = "orders"
"query.max_wait_ms" = 0
"""
CONDITIONS = {
    "partition",
    "offset",
    "from_end",
    "from_time_ms",
    "after",
    "topic_id",
    "cursor",
    "Last-Event-ID",
}


def fuzz(document, address, directory, phases):
    (directory / "schemathesis.toml").write_text(CONFIG)
    (directory / "openapi.json").write_text(json.dumps(document))
    command = [
        Path(sys.executable).with_name("schemathesis"),
        "run",
        "openapi.json",
        f"--url=http://{address}",
        f"--seed={seed_for('openapi')}",
        "--max-examples=60",
        "--generation-database=none",
        f"--phases={phases}",
        "--checks=all",
        "--exclude-checks=positive_data_acceptance",  # no schema can say which tokens and ids are valid
    ]
    subprocess.run(command, cwd=directory, check=True)


def without_conditions(node):
    """Drop the fields whose random values make nearly every request fail."""
    if isinstance(node, list):
        return [each for each in node if not (isinstance(each, dict) and each.get("name") in CONDITIONS)]
    if not isinstance(node, dict):
        return node
    if "sequence" in node:
        node = {"records": node["records"]}
    if "headers" in node and "null" in node["headers"]["type"]:  # a record that is written
        return {name: each for name, each in node.items() if name not in CONDITIONS}
    return {name: without_conditions(each) for name, each in node.items()}


@pytest.mark.quick
def test_the_api_conforms_to_its_document(tmp_path):
    with LocalCluster(tmp_path / "node", 1, settings={"http.records": "true"}) as cluster:
        client = cluster.client()
        client.create_topic("orders")
        with client.producer() as producer:
            for value in (b"text", b"\xff", b'{"a": 1}', None):
                producer.send("orders", value, key=value, headers={"name": value or b""})
        address = cluster.http_address("n1")
        document = fetch(address, "/v1/openapi.json").json
        fuzz(without_conditions(document), address, tmp_path, "fuzzing")
        assert client.end_offsets("orders")[0] > 4
        fuzz(document, address, tmp_path, "examples,coverage,fuzzing")
