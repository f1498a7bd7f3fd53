"""Commands that delete or skip records change only what was asked for."""

import asyncio
import pty
import time

import pytest

from quorumlog.command.shell.retention_preview import cluster_loss, topic_loss
from tests.support.command.running import COMMAND, run, start
from tests.support.node.fixtures import client, node, start_node
from tests.support.waiting import until

__all__ = ["client", "node", "start_node"]

pytestmark = pytest.mark.slow


async def test_trim_refuses_a_time_in_the_future(node, client):
    done = await run(None, "-s", node.address, "topic", "trim", "a", "--before", "@20200101120000", "--yes")
    assert done.code == 2
    assert "2610" in done.err
    assert (await client.describe_topic("a")).records == 3


async def test_seek_from_a_file_moves_only_the_named_topic(node, client, tmp_path):
    await client.commit_offsets("g", {("a", 0): 1, ("b", 0): 1})
    (tmp_path / "offsets").write_text("a,0,3\nb,0,3\n")
    seek = "group", "seek", "g", "--from-file", str(tmp_path / "offsets"), "--execute", "--topic"
    assert "no offsets for c" in (await run(None, "-s", node.address, *seek, "c")).err
    assert (await run(None, "-s", node.address, *seek, "a")).code == 0
    assert (await client.describe_group("g")).offsets == {("a", 0): 3, ("b", 0): 1}


async def test_trim_counts_first_and_refuses_a_date_without_its_at_sign(node, client):
    trim = "-s", node.address, "topic", "trim", "a", "--before"
    assert "a: deleting 2 of 3 records, before 2\n" in (await run(None, *trim, "2")).err
    assert "never a time" in (await run(None, *trim, "20200101", "--yes")).err
    assert (await client.describe_topic("a")).records == 3


async def test_trim_counts_the_waiting_jobs_before_it_asks(node, client):
    async with client.queue("a", group="q") as queue:
        await (await queue.next_job()).nack("1h")
    trim = "-s", node.address, "topic", "trim", "a", "--before", "end", "--waiting-jobs", "drop"
    assert "1 waiting job will never run\n" in (await run(None, *trim)).err


@pytest.mark.slow
@pytest.mark.parametrize("typed", ["@2020-10-25T02:30", "@2020-01-31-05:00", "@2999-01-01T00:00Z"])
async def test_seek_refuses_an_ambiguous_or_future_time(node, client, typed):
    await client.commit_offsets("g", {("a", 0): 1})
    seek = "-s", node.address, "group", "seek", "g", "--execute", "--to", typed
    process = await start(None, *seek, more={"TZ": "CET-1CEST,M3.5.0,M10.5.0/3"})
    await process.communicate()
    assert process.returncode == 2


@pytest.mark.slow
@pytest.mark.parametrize("line", [b"a,0,4", b"a,1,0", b"c,0,0"])
async def test_a_dry_run_refuses_what_execute_refuses(node, client, line):
    await client.commit_offsets("g", {("a", 0): 1})
    seek = "-s", node.address, "group", "seek", "g", "--from-file", "-"
    assert [(await run(None, *seek, *more, stdin=line)).code for more in ((), ("--execute",))] == [1, 1]


@pytest.mark.slow
@pytest.mark.parametrize(("typed", "code", "limit"), [(b"\n", 1, 0), (b"y\n", 0, 1)])
async def test_a_limit_that_deletes_records_asks_on_a_terminal(node, client, typed, code, limit):
    ours, theirs = pty.openpty()
    with open(ours, "r+b", 0) as keyboard, open(theirs, "r+b", 0) as terminal:  # noqa: ASYNC230
        keyboard.write(typed)
        alter = "-s", node.address, "topic", "alter", "a", "-c", "retention_records=1"
        process = await asyncio.create_subprocess_exec(*COMMAND, *alter, stdin=terminal, stderr=terminal)
        assert await process.wait() == code
        assert b"a: this limit deletes 2 of 3 records" in keyboard.read(4096)
    assert (await client.describe_topic("a")).retention_records == limit


async def a_second_old(client):
    """Wait until the records of the fixture's topics are that old."""
    appended_ms = (await client.read("b", 2)).append_time_ms
    await until(lambda: time.time() * 1000 > appended_ms + 1_001)


@pytest.mark.parametrize(
    "command",
    [
        "topic alter a -c retention_records=1",
        "topic alter a -c cleanup=compact",
        "cluster config set log.retention_age 1s",
    ],
)
async def test_a_limit_that_deletes_records_needs_yes_without_a_terminal(node, client, command):
    await a_second_old(client)
    before = await client.describe_topic("a"), await client.settings()
    done = await run(None, "-s", node.address, *command.split())
    assert (done.code, "needs --yes" in done.err) == (2, True)
    assert (await client.describe_topic("a"), await client.settings()) == before
    assert (await run(None, "-s", node.address, *command.split(), "--yes")).code == 0


@pytest.mark.parametrize(
    "command", ["topic alter a -c retention=1h", "cluster config set log.retention_age 1h"]
)
async def test_a_limit_that_deletes_nothing_needs_no_confirmation(node, client, command):
    done = await run(None, "-s", node.address, *command.split())
    assert (done.code, done.err) == (0, "")


async def test_removing_what_exempts_a_topic_from_the_cluster_s_limit_is_counted(client):
    longer = await client.alter_topic("a", retention="1h")
    compacted = await client.alter_topic("b", cleanup="compact")
    await a_second_old(client)
    assert not await cluster_loss(client, "log.retention_age", "1s")
    await client.set_setting("log.retention_age", "1s")
    assert "deletes 3 of 3" in await topic_loss(client, longer, {"retention": "0s"})
    assert "3 of 3" in await topic_loss(client, compacted, {"cleanup": "delete"})
    assert not await topic_loss(client, longer, {"retention.ms": -1})


async def test_the_cli_refuses_kafka_s_names_with_another_meaning(node):
    create = "topic create t -c cleanup.policy=compact -c retention.ms=1000"
    done = await run(None, "-s", node.address, *create.split())
    assert (done.code, "cleanup.policy=compact,delete" in done.err) == (2, True)


async def test_alter_refuses_a_partition_count_and_names_the_command(node, client):
    done = await run(None, "-s", node.address, "topic", "alter", "a", "-c", "partitions=3")
    assert (done.code, "topic add-partitions" in done.err) == (2, True)


async def test_every_kind_of_limit_is_counted(client):
    topic = await client.describe_topic("a")
    assert not await topic_loss(
        client, topic, {"retention": "1h", "retention_records": 3, "retention.bytes": -1}
    )
    assert not await cluster_loss(client, "log.retention_age", "1h")
    assert not await cluster_loss(client, "log.retention_bytes", "none")
    assert "about 3 of 3" in await topic_loss(client, topic, {"retention_bytes": 1})
    assert "compaction deletes" in await topic_loss(client, topic, {"cleanup": "compact"})
    assert "about 6 of 6" in await cluster_loss(client, "log.retention_bytes", "1B")
    (node,) = (await client.status()).nodes
    assert await cluster_loss(client, "log.retention_bytes", f"{node.log_bytes}B"), "indexes count too"
    assert "deletes 3 of 3" in await topic_loss(client, topic, {"retention.ms": 1})
    assert "up to 6 of 6" in await cluster_loss(client, "log.retention_age", "1ms")


async def confirm(node, command, meanwhile):
    """Run a command on a terminal, await `meanwhile` at its question, and agree. Return the exit code."""
    ours, theirs = pty.openpty()
    with open(ours, "r+b", 0) as keyboard, open(theirs, "r+b", 0) as terminal:  # noqa: ASYNC230
        arguments = "-s", node.address, *command.split()
        process = await asyncio.create_subprocess_exec(*COMMAND, *arguments, stdin=terminal, stderr=terminal)
        terminal.close()  # so that reading fails if the command ends without a question
        shown = b""
        while b"[y/N]" not in shown:
            shown += await asyncio.to_thread(keyboard.read, 4096)
        await meanwhile
        keyboard.write(b"y\n")
        return await process.wait()


async def test_a_trim_deletes_only_the_records_that_it_announced(node, client):
    assert (
        await confirm(node, "topic trim a --before -1", client.producer().send_many("a", [b"new"] * 9)) == 0
    )
    assert await client.beginning_offsets("a", consistency="linearizable") == {0: 2}


@pytest.mark.parametrize(
    "command",
    ["topic trim a --before 2", "redact a 0 1", "topic delete a", "topic alter a -c retention_records=1"],
)
async def test_a_confirmed_command_spares_a_topic_that_was_recreated_at_the_question(node, client, command):
    async def recreate():
        await client.delete_topic("a")
        await client.create_topic("a")
        await client.producer().send_many("a", [b"new"] * 3)

    assert await confirm(node, command, recreate()) == 1
    assert (await client.describe_topic("a")).retention_records == 0
    assert len(await client.read_many("a", 0, 5)) == 3
