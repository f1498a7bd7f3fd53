"""deploy/compose.s3.yaml: nodes get the shell's AWS variables, and only if the file is used."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.support.programs import found

TOP = Path(__file__).parents[3]
WITH_S3 = "compose.yaml:deploy/compose.s3.yaml"
SHELL = {
    "AWS_ACCESS_KEY_ID": "id",
    "AWS_SECRET_ACCESS_KEY": "secret",
    "AWS_SESSION_TOKEN": "token",
    "AWS_ENDPOINT_URL": "http://store.example:8333",
    "AWS_DEFAULT_REGION": "eu-west-1",
}


@pytest.mark.parametrize(
    ("files", "shell", "expected"),
    [
        (WITH_S3, SHELL, SHELL),
        (WITH_S3, {"AWS_DEFAULT_REGION": ""}, {"AWS_DEFAULT_REGION": "us-east-1"}),
        ("compose.yaml", SHELL, {}),
    ],
    ids=["set", "unset", "without the file"],
)
@pytest.mark.long
def test_aws_variables_of_the_nodes(files: str, shell: dict[str, str], expected: dict[str, str]) -> None:
    environment = {"PATH": os.environ["PATH"], "COMPOSE_FILE": files, **shell}
    command = [found("docker-compose"), "config"]
    done = subprocess.run(command, cwd=TOP, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    services = yaml.safe_load(done.stdout)["services"]
    for node in ("n1", "n2", "n3"):
        given = {name: value for name, value in services[node]["environment"].items() if value is not None}
        assert given["QUORUMLOG_NODE_ID"] == node
        assert {name: value for name, value in given.items() if name.startswith("AWS_")} == expected
