"""A grant for a queue's name gives no access to the jobs of topics that are not granted."""

import asyncio

import pytest

from quorumlog.client import AsyncClient, PermissionDenied
from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from quorumlog.proto import service_pb2
from quorumlog.proto.delays import TOPIC_HEADER
from tests.support.certificates import TestAuthority
from tests.support.node.access import tls_settings
from tests.support.older_level import older_level

pytestmark = pytest.mark.slow
# At that level, the delayed jobs of all topics of a queue share one hidden topic.
in_hidden_topic = pytest.mark.parametrize("level", [7])
ROLES = ["admin", "produce", "consume"]


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return TestAuthority(tmp_path_factory.mktemp("authority"))


@pytest.fixture
def level():
    return NEWEST_LEVEL


@pytest.fixture
async def clients(start_node, authority, level):
    with older_level(level):
        node = await start_node(tls=authority.client("ops"), **tls_settings(authority, "n1"))
    ops, owner, tenant = (
        AsyncClient(node.address, tls=authority.client(name)) for name in ("ops", "owner", "tenant")
    )
    async with ops:
        await ops.grant("ops", ROLES)
        await ops.grant("owner", ROLES, topics=["pay", "pay-dead"], groups=["payer"])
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


@in_hidden_topic
async def test_a_tenant_gets_no_part_in_the_queue_of_another_topic(clients):
    owner, tenant = clients
    await work_once(owner)
    attempts = [
        tenant.peek_group("payer", "delayed"),
        tenant.queue("own", group="payer").send(b"foreign", delay="1s"),
        tenant.queue("own", group="payer").next_job(),
        tenant.configure_group("payer", dead_letters="own"),
        tenant.delete_group("payer"),
    ]
    for attempt in attempts:
        with pytest.raises(PermissionDenied, match="all topics of the queue"):
            await attempt


@in_hidden_topic
async def test_delayed_jobs_are_protected_before_the_first_worker_joins(clients):
    owner, tenant = clients
    sent = await owner.queue("pay", group="payer").send(b"private", delay="1h")
    fetch = service_pb2.FetchRequest(topic=sent.topic, partition=sent.partition, as_stored=True)
    assert (await owner._connection.call(fetch)).batches
    for attempt in (
        tenant._connection.call(fetch),
        tenant.queue("own", group="payer").send(b"forged", headers={TOPIC_HEADER: b"pay"}, delay="1s"),
    ):
        with pytest.raises(PermissionDenied, match="the topic of a delayed job"):
            await attempt


@in_hidden_topic
async def test_a_tenant_cannot_prepare_a_queue_to_collect_dead_letters(clients):
    owner, tenant = clients
    await tenant.queue("own", group="payer", dead_letters="own").send(b"bait", delay="1h")
    with pytest.raises(PermissionDenied, match="creator tenant has no grant for topic pay"):
        await owner.queue("pay", group="payer").next_job()
    await owner.delete_group("payer")
    await owner.queue("pay", group="payer").send(b"private", delay="1h")
    with pytest.raises(PermissionDenied, match="the topics that the queue may subscribe to"):
        await tenant.configure_group("payer", dead_letters="own")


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
