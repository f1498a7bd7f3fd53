"""Commands that delete or skip records change only what was asked for."""

import pytest

from quorumlog.client import AsyncClient
from tests.command.test_main import run
from tests.node.conftest import node, start_node

__all__ = ["node", "start_node"]

pytestmark = pytest.mark.integration


@pytest.fixture
async def client(node):
    async with AsyncClient(node.address) as client, client.producer() as producer:
        for topic in ("a", "b"):
            await client.create_topic(topic)
            await producer.send_many(topic, [b"1", b"2", b"3"])
        yield client


async def test_trim_refuses_a_time_in_the_future(node, client):
    done = await run(None, "-s", node.address, "topic", "trim", "a", "--before", "@20200101120000", "--yes")
    assert done.code == 2
    assert "2610" in done.err
    assert (await client.describe_topic("a")).records == 3


async def test_seek_from_a_file_moves_only_the_named_topic(node, client, tmp_path):
    await client.commit_offsets("g", {("a", 0): 1, ("b", 0): 1})
    (tmp_path / "offsets").write_text("a,0,3\nb,0,3\n")
    seek = "group", "seek", "g", "--from-file", str(tmp_path / "offsets"), "--execute", "--topic"
    assert "no offset of c" in (await run(None, "-s", node.address, *seek, "c")).err
    assert (await run(None, "-s", node.address, *seek, "a")).code == 0
    assert (await client.describe_group("g")).offsets == {("a", 0): 3, ("b", 0): 1}
