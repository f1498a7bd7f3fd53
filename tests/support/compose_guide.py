"""A directory in which tests type the blocks of the compose guide."""

import os
import re
import shlex
import subprocess

from quorumlog import Client
from tests.support.compose import DEPLOY, NODES
from tests.support.docs.pages import DOCS, blocks
from tests.support.nodes import free_ports
from tests.support.waiting import UNIT_S


class Repository:
    """Runs the guide's blocks. Only the project's name, its ports and its images differ."""

    def __init__(self, directory, compose, images):
        self.directory = directory
        self._docker = f'docker() {{ if [ $1 = compose ]; then shift; command {shlex.join(compose)} "$@"; '
        self._docker += 'else command docker "$@"; fi; }'
        self._names = {**images, "sudo ": ""}
        ports = set(re.findall(r"\$\{(\w+PORT_N\d)", (DEPLOY / "compose.yaml").read_text()))
        self._ports = dict(zip(ports, map(str, free_ports(len(ports))), strict=True))
        self.servers = [f"localhost:{self._ports[f'QUORUMLOG_PORT_{node.upper()}']}" for node in NODES]

    def block(self, part):
        (text,) = (each.text for each in blocks(DOCS / "operate" / "compose.md") if part in each.text)
        for shown, real in self._names.items():
            text = text.replace(shown, real)
        return text

    def run(self, script):
        return subprocess.run(
            ["bash", "-ec", f"{self._docker}\n{script}"],
            cwd=self.directory,
            env=os.environ | self._ports,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            text=True,
            timeout=240 * UNIT_S,
            check=True,
        ).stdout

    def paste(self, part):
        """Return a block's exit code in an interactive shell, which has no `set -e` and must stay open."""
        status = self.directory / "status"
        status.unlink(missing_ok=True)
        subprocess.run(
            ["bash", "--norc", "-ic", f"{self._docker}\n{self.block(part)}echo $? > {status.name}"],
            cwd=self.directory,
            env=os.environ | self._ports,
            stdin=subprocess.DEVNULL,
            timeout=240 * UNIT_S,
            start_new_session=True,  # or the shell would take over pytest's terminal
            check=True,
        )
        return int(status.read_text())

    def in_volume(self, node, command):
        self.run(f"docker compose run --rm -w /var/lib/quorumlog --entrypoint sh {node} -ec '{command}'")

    def write(self, value):
        with Client(self.servers, connect_timeout_ms=60_000) as client, client.producer() as producer:
            producer.send("orders", value)

    def orders(self):
        """Return the records of the topic, which must be the same on all nodes."""
        with Client(self.servers, connect_timeout_ms=60_000) as client:
            first, *others = (orders_on(client, node) for node in NODES)
        assert others == [first, first]
        return first


def orders_on(client, node):
    with client.consumer("orders", from_node=node, end="latest", consistency="linearizable") as consumer:
        return [record.value for record in consumer]
