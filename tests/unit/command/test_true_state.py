"""The CLI shows the true state of groups, queues and topics, and its errors name its own options."""

from dataclasses import replace

import pytest

from quorumlog.client import AsyncClient
from quorumlog.client.admin.describe_groups import Group, GroupMember, GroupPartition
from quorumlog.command.cluster import command as cluster_command
from quorumlog.command.cluster import members
from quorumlog.command.doctor import checkup, evidence
from quorumlog.command.group.command import _lag_rows, _lags, _state
from quorumlog.command.group.queue import _text
from quorumlog.command.top import view
from quorumlog.proto.entry_pb2 import Member
from quorumlog.proto.units import duration_us, exact_duration, exact_size, size_bytes
from quorumlog.raft.base.status import PeerState
from tests.support.command.checkup import node as node_status
from tests.support.command.running import run
from tests.support.node.fixtures import node, start_node

__all__ = ["node", "start_node"]

PARTITION = GroupPartition("orders", 0, 400, 0, 1000, 0, 1, 0, 0, "", None)
MEMBER = GroupMember(1, "app", "host", "", "", ("orders",), 10_000, 0)


def group_with(*partitions: GroupPartition) -> Group:
    return Group("billing", "earliest", "sticky", None, (MEMBER,), partitions, ())


@pytest.fixture
def cli(node):
    async def output_of(line: str) -> str:
        done = await run(None, "-s", node.address, *line.split())
        return done.out + done.err

    return output_of


@pytest.mark.long
async def test_a_queue_shows_its_pause_and_settings_but_not_its_delay_topic(node, cli):
    async with AsyncClient(node.address) as client:
        await client.create_topic("mails")
        async with client.queue("mails", group="mailer") as queue:
            await queue.send(b"later", delay="1h")
            await queue.send(b"now")
            await anext(aiter(queue))
    changed = await cli("group set mailer --max-per-second 4321 --max-age 36h --expires-after 90d")
    await cli("group pause mailer --for 2h --reason maintenance")
    described = await cli("group describe mailer")
    for setting in ("max-per-second=4321", "max-age=1d12h", "expires-after=90d"):
        assert setting in changed
        assert setting in described
    assert "kind: queue, state: paused" in described
    assert "(maintenance)" in described
    assert "delayed: 1" in described
    assert (await cli("group ls")).splitlines()[1].split() == ["mailer", "queue", "paused", "0", "1", "1"]
    assert "_later" not in described + await cli("group lag mailer") + await cli("group explain mailer")


@pytest.mark.long
async def test_errors_name_the_option_of_the_running_command(node, cli):
    async with AsyncClient(node.address) as client:
        await client.create_topic("mails")
        await client.commit_offsets("mailer", {("mails", 0): 0})
    assert "error: --max-in-flight: " in await cli("group set mailer --max-in-flight -1")
    assert "error: --requests: " in await cli("quota set app --requests -1")


@pytest.mark.long
async def test_topic_settings_are_shown_without_rounding(cli):
    await cli("topic create clicks")
    altered = await cli("topic alter clicks -c retention=60h -c retention_bytes=10GB")
    assert altered == "updated topic clicks (retention=2d12h, retention_bytes=10GB)\n"


@pytest.mark.parametrize("number", [1, 999, 1500, 4096, 90_000, 10**10, 86_400_001])
def test_exact_durations_and_sizes_can_be_typed_again(number: int) -> None:
    assert duration_us(exact_duration(number)) == number * 1000
    assert size_bytes(exact_size(number)) == number


def test_a_group_is_rebalancing_while_a_subscribed_partition_changes_owner() -> None:
    assert _state(group_with(PARTITION)) == "stable"
    assert _state(group_with(replace(PARTITION, next_member_id=2))) == "rebalancing"
    assert _state(group_with(replace(PARTITION, member_id=0))) == "rebalancing"
    assert _state(group_with(PARTITION, replace(PARTITION, topic="old", member_id=0))) == "stable"
    assert _state(replace(group_with(PARTITION), members=())) == "empty"


def test_unknown_lag_is_not_shown_as_zero() -> None:
    unknown = replace(PARTITION, partition=1, offset=None, has_lag=False)
    waiting = replace(PARTITION, waiting_since_ms=1000)

    def rows(*partitions: GroupPartition) -> list[list[object]]:
        return list(_lag_rows(_lags(group_with(*partitions), 5000)))

    assert rows() == [["billing", "-", "-", "-", "-"]]
    assert rows(unknown) == [["billing", "orders", "-", "-", "-"]]
    assert rows(waiting, unknown) == [["billing", "orders", ">=600", 600, 4]]
    assert rows(PARTITION) == [["billing", "orders", "600", 600, "-"]]
    assert rows(replace(PARTITION, offset=1000)) == [["billing", "orders", "0", 0, 0]]


@pytest.mark.long
async def test_the_lag_before_the_first_worker_is_null_and_passes_no_check(node):
    async def lag() -> tuple[int, object, object]:
        checked = await run(None, "-s", node.address, "group", "lag", "mailer", "--most", "10", "-o", "json")
        listed = await run(None, "-s", node.address, "group", "ls", "-o", "json")
        return checked.code, checked.json[0][-1]["lag"], listed.json[0][0]["lag"]

    async with AsyncClient(node.address) as client:
        await client.create_topic("mails")
        queue = client.queue("mails", group="mailer")
        await queue.send(b"now")
        await queue.send(b"later", delay="1h")
        assert await lag() == (1, None, None)
        async with queue:
            await anext(aiter(queue))
        assert await lag() == (0, 1, 1)


async def test_an_event_names_its_member_once(node):
    async with AsyncClient(node.address, client_id="shop") as client:
        await client.create_topic("mails")
        queue = client.queue("mails", group="mailer")
        await queue.send(b"now")
        async with queue:
            await anext(aiter(queue))
        (left,) = [each for each in (await client.describe_group("mailer")).events if each.kind == "left"]
    assert left.member.startswith("shop@")
    assert left.member not in left.reason


async def test_a_lag_that_the_leader_does_not_know_is_not_shown(node, start_node):
    follower = await start_node("n2", leads=False)
    node.engine.members = {name: Member(node_id=name, peer_address="127.0.0.1:1") for name in ("n1", "n2")}
    node.engine.peers["n2"] = PeerState("n2", "127.0.0.1:1", True, follower.address, "probe", 0)
    async with AsyncClient(node.address) as client:
        status = await client.status()
    assert not status.peer("n2").has_lag
    assert cluster_command._lags(status) == {}
    assert members._row(status, status.members[1])[-1] is None
    assert view._node_row(status, status.nodes[1], None).lag is None
    assert [each.outcome for each in checkup._replication(status, status.nodes[1])] == ["unknown"]


def test_peek_shows_escaped_json_as_text() -> None:
    assert _text(rb'{"city": "Z\u00fcrich"}') == '{"city": "Zürich"}'
    assert _text(rb"C:\users") == r"C:\users"
    assert _text("ü".encode() * 100) == "ü" * 60


def test_doctor_reads_the_usage_of_tables_from_the_metrics(monkeypatch: pytest.MonkeyPatch) -> None:
    metrics = (
        'quorumlog_state_table_used{table="groups"} 8500.0\n'
        'quorumlog_state_table_limit{table="groups"} 1e+04\n'
    )
    monkeypatch.setattr(evidence, "get", lambda *_: (200, metrics))
    alarmed = replace(node_status("n1"), alarms=("TABLE_NEARLY_FULL groups",))
    assert evidence._table_usage([alarmed], None) == (("groups", 8500, 10_000),)
    assert evidence._table_usage([node_status("n1")], None) == ()
