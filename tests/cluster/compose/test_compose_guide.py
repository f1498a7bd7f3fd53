"""The compose guide's procedures, typed in a user's repository that starts on the last release."""

import os
import re
import shlex
import shutil
import subprocess
import uuid

import pytest

from quorumlog import Client, __version__
from tests.compat.previous import COMMITS
from tests.compat.previous.build import CHECKOUT, released_build
from tests.support.compose import DEPLOY, NODES
from tests.support.docs.pages import DOCS, TOP, blocks
from tests.support.nodes import free_ports
from tests.support.waiting import UNIT_S

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]


class Repository:
    """Runs the guide's blocks. Only the project's name, its ports and its images differ."""

    def __init__(self, directory, compose, images):
        self.directory = directory
        self._docker = f'docker() {{ if [ $1 = compose ]; then shift; command {shlex.join(compose)} "$@"; '
        self._docker += 'else command docker "$@"; fi; }'
        self._names = {**images, "shop_": f"{directory.name}_", "sudo ": ""}
        ports = set(re.findall(r"\$\{(\w+PORT_N\d)", (DEPLOY / "compose.yaml").read_text()))
        self._ports = dict(zip(ports, map(str, free_ports(len(ports))), strict=True))
        self.servers = [f"localhost:{self._ports[f'QUORUMLOG_PORT_{node.upper()}']}" for node in NODES]

    def block(self, part):
        (text,) = (each.text for each in blocks(DOCS / "how-to" / "compose.md") if part in each.text)
        for shown, real in self._names.items():
            text = text.replace(shown, real)
        return text

    def run(self, script):
        subprocess.run(
            ["bash", "-ec", f"{self._docker}\n{script}"],
            cwd=self.directory,
            env=os.environ | self._ports,
            stdin=subprocess.DEVNULL,
            timeout=240 * UNIT_S,
            check=True,
        )


@pytest.fixture
def old_image(image, docker_engine, tmp_path):
    """The image with the last release's package in place of this one."""
    context = tmp_path / "image"
    shutil.copytree(released_build(COMMITS[-1]).path[0], context / "release")
    (context / "Dockerfile").write_text(f"FROM {image}\nCOPY release /release\nENV PYTHONPATH=/release\n")
    tag = f"{image}-old"
    docker_engine.images.build(path=str(context), tag=tag, forcerm=True)
    yield tag
    docker_engine.images.remove(tag)


@pytest.fixture
def shop(compose, image, old_image, tmp_path):
    if os.geteuid() != 0:
        pytest.skip("needs root")
    (tmp_path / "quorumlog").symlink_to(TOP)
    directory = tmp_path / f"quorumlog-test-{uuid.uuid4().hex[:8]}"
    directory.mkdir()
    idle = ["entrypoint: [sleep, infinity]", "stop_signal: SIGKILL", "healthcheck: {test: 'true'}"]
    app = "\n    ".join([image, *idle])
    images = {"quorumlog:latest": old_image, "quorumlog:next": image, "my-app:latest": app}
    shop = Repository(directory, compose, images)
    shop.run(shop.block("cp ../quorumlog"))
    (directory / "compose.yaml").write_text(shop.block("include:"))
    yield shop
    shop.run("docker compose down --volumes")


def orders_on(client, node):
    with client.consumer("orders", from_node=node, end="latest", consistency="linearizable") as consumer:
        return [record.value for record in consumer]


def test_a_cluster_is_upgraded_repaired_and_restored(shop):
    shop.run("docker compose up --wait")
    shop.run("docker compose exec app quorumlog topic create orders")
    with Client(shop.servers, connect_timeout_ms=60_000) as client, client.producer() as producer:
        producer.send("orders", b"old")
        assert __version__ not in {node.version for node in client.status().nodes}

        shop.run("echo QUORUMLOG_HTTP__RECORDS=true >> .env")
        shop.run(shop.block("check-stop"))
        shop.run("curl --fail localhost:$QUORUMLOG_HTTP_PORT_N1/v1/topics/orders/records")
        producer.send("orders", b"new")
        shop.run("docker compose exec n1 quorumlog cluster upgrade")
        assert [client.status(node=node).node(node).version for node in NODES] == [__version__] * 3
        assert client.status().feature_level == CHECKOUT.level

        shop.run(shop.block("cluster remove"))
        assert orders_on(client, "n3") == [b"old", b"new"]

        shop.run(shop.block("backup create"))
        producer.send("orders", b"after the backup")

    shop.run(shop.block("restore /backups"))
    with Client(shop.servers, connect_timeout_ms=60_000) as client:
        assert [orders_on(client, node) for node in NODES] == [[b"old", b"new"]] * 3
