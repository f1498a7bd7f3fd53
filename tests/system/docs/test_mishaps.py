"""Blocks that delete or replace data, pasted when a backup is missing or a node is down.

The guides for compose, hosts and Kubernetes have their mishaps beside the tests that run them.
"""

from __future__ import annotations

import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorumlog import Client
from tests.support.docs.page_run import SHELL
from tests.support.docs.pages import DOCS, blocks
from tests.support.docs.running import shell_environment
from tests.support.docs.shell import commands
from tests.support.nodes import NodeCluster
from tests.support.waiting import UNIT_S, eventually

pytestmark = pytest.mark.quick


class Reader:
    """Pastes blocks into an interactive shell, with this test's nodes and directories."""

    def __init__(self, nodes, directory):
        self.nodes, self.directory = nodes, directory
        self._environment = shell_environment(",".join(nodes.bootstrap_servers), directory)
        self._names = {
            r"export QUORUMLOG_SERVERS=\S+": "",
            r"s3://\S+|/mnt/backups": "./missing",
            r"/var/lib/|/tmp/": "./",
            r"timeout \d+": f"timeout {5 * UNIT_S}",
            r"\b18592\b": str(nodes["n1"].pid),
            r"\b18593\b": str(nodes["n2"].pid),
        }

    def run(self, script):
        return subprocess.run(
            ["bash", "--norc", "-ic", script],
            cwd=self.directory,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=120 * UNIT_S,
            start_new_session=True,  # or the shell would take over pytest's terminal
            check=True,
        ).stdout

    def fails(self, page, part, before=""):
        """Check that a block fails and leaves the shell open, and return its output."""
        path = DOCS / "operate" / f"{page}.md"
        (block,) = (each for each in blocks(path) if each.language in SHELL and part in each.text)
        text = "\n".join(each.text for each in commands(block.text, 1, console=block.language == "console"))
        for shown, real in self._names.items():
            text = re.sub(shown, real, text)
        printed = self.run(f"{before}\n{text}\necho exit code $?")
        assert re.search(r"exit code [1-9]\d*\n", printed), f"{block.where}\n{printed}"
        return printed


@pytest.fixture
def reader(tmp_path):
    directory, keys = tmp_path / "reader", tmp_path / "keys"
    (directory / "var" / "n2").mkdir(parents=True)
    (directory / "var" / "n1.toml").write_text("127.0.0.1:9651")
    subprocess.run(["quorumlog", "key", "new", keys], env=shell_environment("", tmp_path), check=True)
    with NodeCluster(tmp_path / "nodes", settings={"encryption.key_file": str(keys)}) as nodes:
        nodes.start()
        nodes.wait_for_leader()
        yield Reader(nodes, directory)


def test_a_missing_backup_or_directory_creates_nothing_and_starts_no_node(reader):
    for page, part in (
        ("backup", "--config n1.toml"),
        ("backup", "--cluster drill"),
        ("backup", "--as orders-before"),
        ("backup", "backup prune"),
        ("backup", "cluster reset"),
        ("tiered-storage", "quorumlog restore"),
        ("tiered-storage", "tiering repair"),
        ("../reference/operations", "accept-directory"),
    ):
        assert "+ quorumlog serve" not in reader.fails(page, part, "set -x")
        assert not list(reader.directory.rglob("node-id"))
    with Client(reader.nodes.bootstrap_servers) as client:
        assert not client.list_topics(consistency="linearizable")


def test_no_node_is_stopped_and_no_key_replaced_while_a_node_is_down(reader):
    reader.nodes["n3"].kill()
    reader.nodes.wait_for_leader(["n1", "n2"])
    with Client(reader.nodes.bootstrap_servers) as client:
        eventually(lambda: not client.check_stop("n1").safe, "the leader misses n3")
    assert "not safe" in reader.fails("upgrade", "kill 18592")
    assert "not safe" in reader.fails("upgrade", "until")
    assert "not safe" in reader.fails("members", "sed -i")
    assert "no majority" in reader.fails("members", "cluster remove")
    for part in ("until", "--rewrite"):
        assert "n3" in reader.fails("secure", part, "export NEW_KEY=$(quorumlog key new ../keys)")
    assert reader.nodes.running == ["n1", "n2"]
    assert (reader.directory / "var" / "n1.toml").read_text() == "127.0.0.1:9651"


@pytest.mark.parametrize("still", ["a member", "running"])
def test_a_node_keeps_its_directory_until_it_is_removed_and_stopped(reader, still):
    if still == "a member":
        reader.nodes["n2"].kill()
    else:
        reader.run("quorumlog cluster remove n2 --yes")
    assert ("still running" in reader.fails("members", "rm -r")) == (still == "running")
    assert (reader.directory / "var" / "n2").exists()


def test_no_record_is_deleted_without_a_majority(reader):
    reader.run("for t in clicks orders; do quorumlog topic create $t && quorumlog produce $t a b c; done")
    leader, follower = reader.nodes.wait_for_leader(), reader.nodes.followers()[0]
    reader.nodes.kill_all(leader, follower)
    pasted = [("retention", part) for part in ("topic trim", "redact orders", "redact users")]
    with ThreadPoolExecutor() as pool:  # each waits for a leader until its timeout
        list(pool.map(lambda each: reader.fails(*each), [*pasted, ("tiered-storage", "tiering adopt")]))
    reader.nodes.start(leader, follower)
    with Client(reader.nodes.bootstrap_servers) as client:
        for topic in ("clicks", "orders"):
            records = client.consumer(topic, end="latest", consistency="linearizable")
            assert [each.value for each in records] == [b"a", b"b", b"c"]
