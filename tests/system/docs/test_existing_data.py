"""The examples in docs/use that delete or replace data leave a reader's own topics and files alone."""

import subprocess

import pytest

from quorumlog.client import TopicExists
from quorumlog.testing.cluster import LocalCluster
from tests.support.docs.pages import DOCS, blocks
from tests.support.docs.running import shell_environment
from tests.support.docs.translation import to_nodes
from tests.support.programs import found


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with LocalCluster(tmp_path_factory.mktemp("node"), 1, settings={"http.records": True}) as cluster:
        yield cluster


def example(page, part, node):
    (text,) = (each.text for each in blocks(DOCS / "use" / page) if part in each.text)
    return to_nodes(node.servers, [node.http_address("n1")])(text)


def paste(text, node, directory):
    """Return the exit code. Like a terminal's shell, this one continues after a failed command."""
    found("curl")
    environment = shell_environment(node.servers, directory)
    return subprocess.run(["bash", "-c", text], cwd=directory, env=environment).returncode


@pytest.mark.quick
def test_no_tombstone_is_written_to_an_existing_topic(node, tmp_path):
    client = node.client()
    client.create_topic("prices")
    assert paste(example("http.md", "create prices", node), node, tmp_path) != 0
    assert client.end_offsets("prices") == {0: 0}


@pytest.mark.quick
def test_a_dump_does_not_replace_an_earlier_one(node, tmp_path):
    (tmp_path / "visits.jsonl").write_text("earlier")
    dump = example("http.md", "> visits.jsonl", node).splitlines()[0].removeprefix("$ ")
    assert paste(dump, node, tmp_path) != 0
    assert (tmp_path / "visits.jsonl").read_text() == "earlier"


@pytest.mark.parametrize("topic", ["users", "stock"])
@pytest.mark.quick
def test_an_existing_table_is_not_overwritten(node, topic):
    client = node.client()
    client.create_topic(topic)
    with pytest.raises(TopicExists):
        exec(example("tables.md", f"{topic}.put", node), {})
    assert client.end_offsets(topic) == {0: 0}
