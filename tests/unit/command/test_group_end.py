"""`consume --group --exit` commits exactly the records that it prints."""

import pytest

from quorumlog.command.consume.group_end import GroupEnd
from tests.support.command.running import run
from tests.support.node.fixtures import client, node, start_node

__all__ = ["client", "node", "start_node"]

pytestmark = pytest.mark.slow


@pytest.mark.slow
async def test_each_run_resumes_after_the_previous_one(node, client):
    await client.add_partitions("a", 2)
    for more, printed in [(("a", "-n", "1"), "1\n"), (("a*",), "2\n3\n"), (("a",), "")]:
        done = await run(None, "-s", node.address, "consume", "-g", "g", "-e", *more)
        assert (done.code, done.out) == (0, printed), done.err


async def test_records_after_the_end_stay_uncommitted(client):
    ends, values = {("a", 0): 2, ("b", 0): 0}, []
    async with client.consumer("a", "b", group="g", commit_interval_ms=20) as consumer:
        reader = GroupEnd(client, consumer, "g", ends)
        while batch := await reader.getbatch():
            values += batch.values
    assert values == [b"1", b"2"]
    assert (await client.describe_group("g")).offsets == ends


async def test_a_group_fails_once_for_deleted_records_unless_it_skips_them(node, client):
    for group in ("g", "skips"):
        await client.commit_offsets(group, {("a", 0): 0})
    await client.trim_topic("a", 2)
    command = "-s", node.address, "consume", "a", "-e", "-g"
    failed = await run(None, *command, "g")
    assert (failed.code, failed.out, "--skip-missing" in failed.err) == (1, "", True), failed.err
    for more in [("g",), ("skips", "--skip-missing")]:
        done = await run(None, *command, *more)
        assert (done.code, done.out) == (0, "3\n"), done.err
