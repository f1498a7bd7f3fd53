"""What an operator sees of a queue and can do to it. The CLI, the client, HTTP and the metrics agree."""

import asyncio
import json
import re

import pytest

from quorumlog.client import AsyncClient, Timeout, UnknownPartition
from quorumlog.command.doctor.checkup import examine
from quorumlog.command.doctor.evidence import collect
from quorumlog.command.shell.connection import Destination
from quorumlog.command.terminal.output import print_table
from quorumlog.node.service.group.queue import circuit_breaker, queue_partition
from quorumlog.proto import service_pb2
from quorumlog.proto.delays import PARTITIONS, PREFIX
from tests.support.command.running import run
from tests.support.hidden_jobs import create_hidden_topic, send_hidden
from tests.support.node.fixtures import start_node
from tests.support.node.http import ask, scrape
from tests.support.waiting import until

__all__ = ["start_node"]

pytestmark = pytest.mark.long


@pytest.fixture
async def node(start_node):
    return await start_node(http__listen="127.0.0.1:0")


@pytest.fixture
async def client(node):
    async with AsyncClient(node.address, client_id="ada") as opened:
        for name in ("mails", "dead"):
            await opened.create_topic(name)
        yield opened


@pytest.fixture
def cli(node):
    async def output_of(line, code=0):
        done = await run(None, "-s", node.address, *line.split())
        assert code in (done.code, None), done.err
        return done.out + done.err

    return output_of


def cells_of(table):
    """Return the cells of each row that are not empty."""
    return [re.split(" {2,}", line) for line in table.splitlines()[1:]]


async def delayed_is(client, count):
    async def is_counted():
        return (await client.describe_group("q")).queue.delayed == count

    await until(is_counted)


async def kill(client, *keys):
    async with client.queue("mails", group="q", dead_letters="dead") as queue:
        for key in keys:
            await queue.send(b"mail", key)
            await (await queue.next_job()).term(f"no address\nfor {key.decode()}")


async def test_a_job_is_cancelled_by_its_position(client, cli):
    queue = client.queue("mails", group="q", idle_ms=100)
    sent = [await queue.send(b"ready"), await queue.send(b"later", delay="1h"), await queue.send(b"kept")]
    for each in sent[:2]:
        line = f"group cancel q {each.topic} {each.partition} {each.offset}"
        assert await cli(line) == f"q: cancelled the job mails/0 at {each.offset}\n"
        assert json.loads(await cli(f"{line} -o json", 1))["cancelled"] is False
    assert "has no job at offset 9" in await cli("group cancel q mails 0 9", None)
    async with queue:
        assert [job.value async for job in queue if await job.ack()] == [b"kept"]
    assert "open: 0, delayed: 0," in await cli("group describe q")


async def test_dead_jobs_have_a_reason_until_they_are_redriven(node, client, cli):
    await kill(client, b"a", b"b", b"c", b"d")
    assert "1 dead letter requeued" in await cli("group redrive q -y --key b")
    assert "1 dead letter requeued" in await cli("group redrive q -y --position mails 0 3")
    shown = [(key, reason) for *_, key, _, reason in cells_of(await cli("group peek q --which dead"))]
    assert shown == [("a", r"no address\nfor a"), ("c", r"no address\nfor c")]
    assert "dead letters: 2," in await cli("group describe q")
    page = await ask(node, "/group?name=q")
    assert (page["queue"]["dead"], page["redriven"]) == (2, [[0, 1, 2], [0, 3, 4]])
    assert (await ask(node, "/topics/dead/records"))["records"][0]["dead_reason"] == "no address\nfor d"
    assert "2 dead letters requeued" in await cli("group redrive q -y")
    assert await client.peek_group("q", "dead") == []
    assert (await scrape(node)).value("quorumlog_queue_given_up_total", group="q", reason="dead") == 4


async def test_redriven_letters_do_not_hide_an_older_one(client):
    await kill(client, b"old", *[b"new"] * 12)
    await client.redrive_group("q", key=b"new")
    assert [each.record.key for each in await client.peek_group("q", "dead", max_records=1)] == [b"old"]


async def test_views_say_which_worker_has_had_a_job_for_how_long(node, client, cli):
    async with client.queue("mails", group="q") as queue:
        await queue.send(b"hangs", b"key")
        await queue.next_job()
        await asyncio.sleep(0.05)
        (job,) = await client.peek_group("q", "in_flight")
        ((*_, worker, seconds, _, _),) = cells_of(await cli("group peek q --which in-flight"))
        (running,) = (await ask(node, "/group?name=q"))["running"]
    assert job.consumer.startswith("ada@")
    assert job.consumer == worker == running["member"]
    assert 0 < job.held_ms <= running["held_ms"]
    assert job.held_ms // 1000 <= int(seconds) <= running["held_ms"] // 1000


@pytest.mark.parametrize("cause", ["circuit breaker", "limit of 1 jobs in flight"])
async def test_every_view_says_why_a_queue_has_stopped(node, client, cli, monkeypatch, cause):
    await kill(client, b"a")
    assert (await scrape(node)).value("quorumlog_queue_stopped", group="q") == 0
    assert "has stopped" not in await cli("doctor", None) + await cli("group describe q")
    monkeypatch.setattr(circuit_breaker, "DEAD_MAX", 0)
    monkeypatch.setattr(queue_partition, "MAX_IN_HAND", 1)
    await client.configure_group("q", max_attempts=1)
    async with client.queue("mails", group="q") as queue:
        await queue.send(b"first")
        job = await queue.next_job()
        if cause == "circuit breaker":
            await job.nack()
        else:
            await queue.send(b"second")
        await until(lambda: node.node._parts.services.queues.totals(group_named(node)).stop_reason)
        for line in ("group describe q", "group explain q", "doctor"):
            assert cause in (await cli(line, None)).partition("has stopped: ")[2]
        assert cells_of(await cli("group ls"))[0][2] == "stopped"
        assert cause in (await ask(node, "/group?name=q"))["queue"]["stop_reason"]
        assert (await scrape(node)).value("quorumlog_queue_stopped", group="q") == 1


async def test_doctor_says_that_it_could_not_examine_a_queue(node, client, monkeypatch):
    async def time_out(*_):
        raise Timeout("request timed out")

    async def outcomes():
        return [
            each.outcome for each in examine(await collect(Destination(node.address))) if each.name == "queue"
        ]

    async with client.queue("mails", group="q") as queue:
        await queue.send(b"first")
    assert await outcomes() == []
    monkeypatch.setattr(type(client), "describe_group", time_out)
    assert await outcomes() == ["unknown"]


def group_named(node):
    return node.node._parts.services.queues._machine.groups.named("q")


async def send_through_hidden_topic(node, client, delay_ms):
    hidden = await create_hidden_topic(client, node.raft_group, "q")
    await send_hidden(client, hidden, "mails", b"hidden", delay_ms=delay_ms)
    return hidden


async def test_delayed_counts_the_same_jobs_everywhere(node, client, cli):
    async with client.queue("mails", group="q") as queue:
        await queue.send(b"fails")
        await (await queue.next_job()).nack(delay="1h")
        await queue.send(b"later", delay="1h")
        await send_through_hidden_topic(node, client, 3_600_000)
        await delayed_is(client, 3)
    assert "delayed: 3," in await cli("group describe q")
    assert len(await client.peek_group("q", "delayed")) == 3
    assert (await ask(node, "/group?name=q"))["queue"]["delayed"] == 3
    assert (await scrape(node)).value("quorumlog_queue_records", group="q", state="delayed") == 3


async def test_a_queue_without_a_worker_states_only_what_is_known(client, cli):
    queue = client.queue("mails", group="q")
    await queue.send(b"later", delay="1h")
    await queue.send(b"now")
    assert "open: unknown, delayed: unknown," in await cli("group describe q")
    assert (await cli("group ls")).split()[-1] == "-"
    assert "lag of q is unknown" in await cli("group lag q")
    assert "no worker has joined" in await cli("group peek q", None)
    async with queue:
        await queue.next_job()
    assert "open: 1, delayed: 1," in await cli("group describe q")
    delayed = (await cli("group peek q --which delayed")).splitlines()[1]
    assert json.loads(await cli("group peek q --which delayed -o json"))[0]["record"]["value"] in delayed
    assert delayed.split()[:3] == ["mails", "0", "0"]


async def test_delayed_is_unknown_behind_a_backlog_that_the_leader_cannot_pass(client, monkeypatch):
    monkeypatch.setattr(queue_partition, "READ_AHEAD", 1)
    await kill(client)
    queue = client.queue("mails", group="q")
    await queue.send(b"now")
    await queue.send(b"later", delay="1h")
    await delayed_is(client, 1)
    await queue.send(b"unread", delay="1h")
    assert (await client.describe_group("q")).queue.delayed is None


async def test_a_trim_of_records_that_were_read_is_not_reported_as_skipped(client):
    await client.append("mails", b"read")
    async with client.consumer("mails", group="g", commit_interval_ms=600_000) as consumer:
        await consumer.getone()
        await client.trim_topic("mails", 1)
        events = {each.kind: each.reason for each in (await client.describe_group("g")).events}
    assert "skipped" not in events
    assert events["trimmed"].startswith("1 uncommitted")


def test_no_text_breaks_the_rows_of_a_table(capsys):
    print_table(["KEY", "N"], [["a\nb\tc\r\x1b\x85\u2028", 1]])
    titles, row = capsys.readouterr().out.splitlines()
    assert row == r"a\nb\tc\r\x1b\x85\u2028  1"
    assert len(titles) == len(row)


async def test_no_view_names_a_hidden_topic(node, client, cli, tmp_path):
    async with client.queue("mails", group="q", dead_letters="dead") as queue:
        for delay_ms in (3_600_000, 100):
            await send_through_hidden_topic(node, client, delay_ms)
        for delay in ("1h", "100ms", "100ms", "100ms"):
            await queue.send(b"job", delay=delay)
        await (await queue.next_job()).term("fails")
        await queue.next_job()
        assert any(each.name.startswith(PREFIX) for each in node.node._parts.services.queues._machine.topics)
        lines = [f"group {verb} q" for verb in ("describe", "explain", "lag")]
        lines += [f"group peek q --which {which}" for which in ("ready", "delayed", "in-flight", "dead")]
        lines += ["group seek q --to start", "group ls", "topic ls", "doctor"]
        shown = {line: await cli(f"{line} -o json", None) for line in lines}
        shown["export"] = await cli("group export q")
        shown["backup"] = await cli(f"backup create {tmp_path / 'backups'} -o json")
        shown["backups"] = await cli(f"backup ls {tmp_path / 'backups'} -o json")
        shown |= {
            path: str(await ask(node, path)) for path in ("/group?name=q", "/groups", "/topics", "/events")
        }
        metrics = await scrape(node)
        for name in ("group_lag_records", "log_end_offset", "records_in_total"):
            shown[name] = str(metrics.labels(f"quorumlog_{name}", "topic"))
    assert [view for view, text in shown.items() if PREFIX in text] == []


async def test_no_error_names_a_hidden_topic(node, client):
    hidden = await send_through_hidden_topic(node, client, 3_600_000)
    with pytest.raises(UnknownPartition, match="delayed jobs") as raised:
        await client.append(hidden, b"job", partition=PARTITIONS)
    assert PREFIX not in str(raised.value)


async def test_a_seek_never_rewinds_the_hidden_topic_but_skips_its_jobs(node, client, cli):
    async with client.queue("mails", group="q") as queue:
        await send_through_hidden_topic(node, client, 100)
        await (await queue.next_job()).ack()
        hidden = await send_through_hidden_topic(node, client, 3_600_000)
    assert (await cli("group peek q --which delayed")).splitlines()[1].split()[:3] == ["mails", "-", "-"]
    offsets = [service_pb2.GroupOffset(topic=hidden, partition=lane) for lane in range(PARTITIONS)]
    await client._connection.write(service_pb2.SeekGroupRequest(group="q", offsets=offsets))
    assert "open: 0, delayed: 1," in await cli("group describe q")
    await cli("group seek q --to end --execute")
    assert "open: 0, delayed: 0," in await cli("group describe q")
