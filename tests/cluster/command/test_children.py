"""The commands that start child processes never import files of the working directory."""

import sys
import tomllib
from pathlib import Path

import pytest

from tests.support.command.children import (
    output_of,
    project,  # noqa: F401
)
from tests.support.nodes import four_ports_in_a_row

QUORUMLOG = str(Path(sys.executable).with_name("quorumlog"))


@pytest.mark.long
def test_every_command_with_a_child_works_beside_a_projects_modules(project):  # noqa: F811
    def run(*arguments):
        return output_of(QUORUMLOG, *arguments, cwd=project)

    assert "n1" in run("serve", "--node-id", "n1", "--data", "unused", "--print-config")
    run("dev", "start", "--directory", "dev", "--nodes", "1", "--port", four_ports_in_a_row())
    try:
        address = tomllib.loads((project / "dev" / "n1.toml").read_text())["client"]["listen"]
        run("topic", "create", "orders", "-s", address)
        run("backup", "create", "./backups", "-s", address)
    finally:
        run("dev", "stop", "--directory", "dev")
    run("verify", "dev/n1")
    run("accept-directory", "dev/n1", "--because", "a test")
