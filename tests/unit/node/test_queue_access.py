"""A grant for a queue's name gives no access to the jobs of topics that are not granted."""

import asyncio

import pytest

from quorumlog.client import AsyncClient, PermissionDenied
from quorumlog.proto import service_pb2
from tests.support.certificates import TestAuthority
from tests.support.hidden_jobs import create_hidden_topic, send_hidden
from tests.support.node.access import tls_settings

pytestmark = pytest.mark.slow
ROLES = ["admin", "produce", "consume"]


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return TestAuthority(tmp_path_factory.mktemp("authority"))


@pytest.fixture
async def node(start_node, authority):
    return await start_node(tls=authority.client("ops"), **tls_settings(authority, "n1"))


@pytest.fixture
async def clients(node, authority):
    ops, owner, tenant = (
        AsyncClient(node.address, tls=authority.client(name)) for name in ("ops", "owner", "tenant")
    )
    async with ops:
        await ops.grant("ops", ROLES)
        await ops.grant("owner", ROLES, topics=["pay", "pay-dead"], groups=["payer", "unread"])
        await ops.grant("tenant", ROLES, topics=["own"], groups=["*"])
        for name in ("pay", "pay-dead", "own"):
            await ops.create_topic(name)
        async with owner, tenant, asyncio.timeout(30):
            yield owner, tenant


async def work_once(client, **options):
    async with client.queue("pay", group="payer", **options) as queue:
        await queue.send(b"job", delay="1s")
        job = await queue.next_job()
        await job.ack()
        await queue.send(b"private", delay="1h")
    return job


async def test_the_owner_uses_delays_with_a_narrow_grant(clients):
    owner, _ = clients
    job = await work_once(owner, dead_letters="pay-dead")
    assert (job.topic, job.value) == ("pay", b"job")
    assert [each.record.value for each in await owner.peek_group("payer", "delayed")] == [b"private"]


async def test_a_tenant_in_the_same_queue_cannot_reach_the_jobs_of_another_topic(clients):
    owner, tenant = clients
    sent = await owner.queue("pay", group="payer", dead_letters="pay-dead").send(b"private", delay="0.1s")
    async with owner.queue("pay", group="payer") as queue:
        await (await queue.next_job()).term()
        await queue.send(b"private", delay="1h")
    assert await tenant.peek_group("payer", "delayed") == []
    for attempt in (
        tenant.cancel_job("payer", sent.topic, sent.partition, sent.offset + 1),
        tenant.redrive_group("payer"),
        tenant.configure_group("payer", dead_letters="own"),
        tenant.delete_group("payer"),
    ):
        with pytest.raises(PermissionDenied):
            await attempt
    assert await owner.redrive_group("payer") == 1


async def test_a_hidden_job_needs_the_grant_for_its_topic(node, clients):
    owner, tenant = clients
    hidden = await create_hidden_topic(owner, node.raft_group, "payer")
    with pytest.raises(PermissionDenied, match="the topic of a delayed job"):
        await send_hidden(tenant, hidden, "pay", b"forged", delay_ms=100)
    sent = await send_hidden(owner, hidden, "pay", b"private", delay_ms=100)
    with pytest.raises(PermissionDenied):
        await tenant._connection.call(service_pb2.FetchRequest(topic=hidden, partition=sent.partition))
    async with owner.queue("pay", group="payer") as queue:
        assert (await queue.next_job()).value == b"private"
    await send_hidden(owner, hidden, "pay", b"private", delay_ms=3_600_000)
    assert await tenant.peek_group("payer", "delayed") == []


async def test_a_tenant_cannot_prepare_a_queue_to_collect_dead_letters(clients):
    owner, tenant = clients
    await tenant.append("own", b"so that the queue does not read the topic before a worker does")
    await tenant.queue("own", group="payer", dead_letters="own").send(b"bait", delay="1h")
    with pytest.raises(PermissionDenied, match="creator tenant has no grant for topic pay"):
        await owner.queue("pay", group="payer").next_job()
    await owner.delete_group("payer")
    await owner.queue("pay", group="payer").send(b"private", delay="1h")
    with pytest.raises(PermissionDenied, match="all topics of the queue"):
        await tenant.configure_group("payer", dead_letters="own")
    await owner.queue("pay", group="unread").send(b"private", delay="1h")  # the topic has a record now
    with pytest.raises(PermissionDenied, match="the topics that the queue may subscribe to"):
        await tenant.configure_group("unread", dead_letters="own")


@pytest.fixture
async def orphaned(start_node, authority):
    """An operator's client, and a queue of `pay*` with dead letters whose creator has lost its grants."""
    node = await start_node(tls=authority.client("ops"), **tls_settings(authority, "n1"))
    ops, owner = (AsyncClient(node.address, tls=authority.client(name)) for name in ("ops", "owner"))
    async with ops, asyncio.timeout(30):
        await ops.grant("ops", ROLES)
        grant_id = await ops.grant("owner", ROLES, topics=["pay*"], groups=["payer"])
        for name in ("pay", "pay-dead"):
            await ops.create_topic(name)
        async with owner, owner.queue("pay*", group="payer", dead_letters="pay-dead") as queue:
            await do_a_job(ops, queue)
        await ops.revoke(grant_id)
        yield ops


async def do_a_job(client, queue):
    async with client.producer() as producer:
        await producer.send("pay", b"job")
    await (await queue.next_job()).ack()


async def test_a_pattern_reads_the_known_topics_after_the_creator_lost_its_grants(orphaned):
    async with orphaned.queue("pay*", group="payer") as queue:
        await do_a_job(orphaned, queue)
        (member,) = (await orphaned.describe_group("payer")).members
        assert list(member.topics) == ["pay"], "the pattern would match topics that are created later"
    await orphaned.create_topic("pay-new")
    with pytest.raises(PermissionDenied, match="creator owner has no grant for topic pay-new"):
        await orphaned.queue("pay*", group="payer").next_job()


async def test_a_member_cannot_add_an_untrusted_topic_by_subscribing_again(orphaned):
    await orphaned.create_topic("secret")
    async with orphaned.queue("pay", group="payer") as queue:
        await queue._membership.subscribe(["pay", "secret"])  # as when a regular expression has a new match
        with pytest.raises(PermissionDenied, match="creator owner has no grant for topic secret"):
            await asyncio.wait_for(queue.next_job(), 10)
