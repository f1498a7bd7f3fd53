"""The role `describe` shows offsets and lag, never records. The access matrices cover each method."""

import pytest

from quorumlog.client import AsyncClient, InvalidRequest, PermissionDenied
from quorumlog.node.machine.feature_level import NEWEST_LEVEL, FeatureLevel
from tests.support.certificates import TestAuthority
from tests.support.node.access import tls_settings
from tests.support.older_level import older_level

ROLES = ["admin", "produce", "consume"]


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return TestAuthority(tmp_path_factory.mktemp("authority"))


@pytest.fixture
async def clients(start_node, authority):
    """An operator, and a monitor without grants."""
    node = await start_node(tls=authority.client("ops"), **tls_settings(authority, "n1"))
    ops, monitor = (AsyncClient(node.address, tls=authority.client(name)) for name in ("ops", "monitor"))
    async with ops, monitor:
        await ops.grant("ops", ROLES)
        for name in ("pay", "pay-dead", "secret"):
            await ops.create_topic(name)
        yield ops, monitor


async def test_a_monitor_sees_the_lag_in_its_scope(clients):
    ops, monitor = clients
    await ops.grant("monitor", ["describe"], topics=["pay"], groups=["payer"])
    async with ops.producer() as producer:
        await producer.send("pay", b"private")
    for group in ("payer", "other"):
        await ops.commit_offsets(group, {("pay", 0): 0, ("secret", 0): 0})
    assert [each.name for each in await monitor.list_topics()] == ["pay"]
    assert [(each.name, each.lag) for each in await monitor.list_groups()] == [("payer", 1)]
    assert [each.topic for each in (await monitor.describe_group("payer")).partitions] == ["pay"]
    assert await monitor.end_offsets("pay") == {0: 1}
    with pytest.raises(PermissionDenied):
        await monitor.end_offsets("secret")


async def test_a_monitor_sees_neither_jobs_nor_their_errors(clients):
    ops, monitor = clients
    await ops.grant("monitor", ["describe"])
    async with ops.queue("pay", group="payer") as queue:
        await queue.send(b"private")
        await (await queue.next_job()).term("cannot parse: private")  # an event has this error
        await ops.configure_group("payer", dead_letters="pay-dead", max_attempts=1)
        await queue.send(b"private")
        await (await queue.next_job()).nack(reason="cannot parse: private")
    assert "private" in str(await ops.describe_group("payer"))
    assert "private" not in str(await monitor.describe_group("payer"))
    for which in ("ready", "dead"):
        with pytest.raises(PermissionDenied):
            await monitor.peek_group("payer", which)
    await ops.delete_topic("pay")
    assert "private" not in str(await monitor.describe_group("payer"))


async def test_describing_a_topic_does_not_entitle_a_queues_creator_to_its_dead_letters(clients):
    ops, monitor = clients
    await ops.grant("monitor", ["describe"])
    await ops.grant("monitor", ROLES, topics=["pay*"], groups=["payer"])
    async with monitor.queue("pay", group="payer", dead_letters="pay-dead"):
        pass
    with pytest.raises(PermissionDenied, match="creator monitor has no grant for topic secret"):
        async with ops.queue("secret", group="payer"):
            pass


async def test_the_role_is_built_in(clients):
    ops, _ = clients
    await ops.set_role("monitor", ["describe"])
    with pytest.raises(InvalidRequest, match="role describe is built in"):
        await ops.set_role("describe", ["consume"])


async def test_an_older_custom_role_of_that_name_keeps_its_grants_and_gets_no_new_ones(start_node, authority):
    with older_level(3):
        node = await start_node(tls=authority.client("ops"), **tls_settings(authority, "n1"))
    ops, monitor = (AsyncClient(node.address, tls=authority.client(name)) for name in ("ops", "monitor"))
    async with ops, monitor:
        await ops.grant("ops", ROLES)
        await ops.set_role("describe", ["consume"], topics=["pay"])
        grant_id = await ops.grant("monitor", ["describe"])
        node.raft_group.machine.parts[FeatureLevel].newest = NEWEST_LEVEL
        await ops.upgrade()
        assert (await monitor.check_access()).roles == ("consume",)
        with pytest.raises(InvalidRequest, match="quorumlog role delete describe"):
            await ops.grant("other", ["describe"])
        await ops.revoke(grant_id)
        await ops.delete_role("describe")
        await ops.grant("monitor", ["describe"])
        assert (await monitor.check_access()).roles == ("describe",)
