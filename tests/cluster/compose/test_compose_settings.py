"""What the nodes get of compose's `.env`."""

import os
import subprocess

import pytest
import yaml

from quorumlog.node.config.node_config import ignored_variables
from quorumlog.node.config.settings import SETTINGS
from tests.support.docs.pages import TOP
from tests.support.programs import found

OF_ONE_NODE = {"node_id", "data", "client.external", "wire.external"}
OF_ONE_NODE |= {f"{port}.advertised" for port in ("client", "http", "kafka")}


@pytest.mark.long
@pytest.mark.parametrize("file", ["compose.yaml", "quorumlog/testing/compose.yaml"])
@pytest.mark.parametrize("standalone", [False, True], ids=["plugin", "docker-compose"])
def test_every_setting_reaches_the_nodes_or_their_warning(compose, standalone, file, tmp_path):
    env = tmp_path / ".env"
    env.write_text("".join(f"{each.variable}=given\n" for each in SETTINGS.values()) + "APP_SECRET=given\n")
    command = [found("docker-compose")] if standalone else compose
    shell = {name: value for name, value in os.environ.items() if not name.startswith("QUORUMLOG_")}
    config = subprocess.check_output([*command, "--env-file", env, "-f", TOP / file, "config"], env=shell)
    ignored = {SETTINGS[key].variable for key in OF_ONE_NODE}
    for service in yaml.safe_load(config)["services"].values():
        passed = {name for name, value in service["environment"].items() if value == "given"}
        assert passed == {each.variable for each in SETTINGS.values()} - ignored
        assert set(ignored_variables(service["environment"])) == ignored
