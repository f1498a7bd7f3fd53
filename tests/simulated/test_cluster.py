"""The simulated cluster itself: it can stand in for a LocalCluster, and its faults have their effect."""

import asyncio
import inspect
import math
import time

import pytest

from quorumlog.client import AsyncClient, Client, QuorumlogError
from quorumlog.testing.cluster import LocalCluster
from tests.support import every_method
from tests.support.simulated.cluster import SimulatedCluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow


def test_it_has_the_methods_of_a_local_cluster():
    for name, real in inspect.getmembers(LocalCluster):
        if not name.startswith("_") and inspect.isfunction(real):
            own = inspect.signature(getattr(SimulatedCluster, name)).parameters
            defaults = {each.name: each.default for each in inspect.signature(real).parameters.values()}
            assert defaults.items() <= {each.name: each.default for each in own.values()}.items(), name


WITHOUT_TLS = [each for each in every_method.CASES if each is not every_method.access]


@pytest.mark.parametrize("case", WITHOUT_TLS, ids=lambda each: each.__name__)
def test_it_serves_every_call_of_the_client(cluster, case):
    client = cluster.client()
    every_method.fill(client, name := client.create_topic(case.__name__).name)
    case(client, name)


def test_a_seed_repeats_a_run():
    async def fail_over(cluster):
        async with cluster.async_client() as client, client.queue("t", group="q") as queue:
            await queue.send(b"job", b"key", delay="2s")
            cluster.kill(await cluster.leader(), power_loss=True)
            await (await queue.next_job()).ack()
            assert (await client.read_last("t", b"key")).value == b"job"

    def digest(seed):
        with SimulatedCluster(seed=seed) as cluster:
            cluster.client().create_topic("t", 2)
            cluster.run(fail_over(cluster))
            return cluster.digest

    assert digest(1) == digest(1) != digest(2)


def test_the_cleaner_runs_in_virtual_time(cluster):
    client = cluster.client()
    client.create_topic("t", retention="30s")
    client.append("t", b"old")
    time.sleep(25)
    assert client.beginning_offsets("t") == {0: 0}
    eventually(lambda: client.beginning_offsets("t") == {0: 1}, "the record expires")


async def test_a_blocking_call_stops_only_the_loop_of_its_caller(cluster):
    own, other = asyncio.create_task(asyncio.sleep(1)), cluster.begin(asyncio.sleep(1))
    time.sleep(2)  # noqa: ASYNC251
    assert (own.done(), other.done()) == (False, True)
    await own


def each_node(fault, *arguments):
    return lambda cluster: [getattr(cluster, fault)(each, *arguments) for each in cluster.node_ids]


# Each fault, and whether a write that fails under it is stored. None: it may be.
FAULTS = {
    "kill": (each_node("kill"), False),
    "stop": (each_node("stop"), False),
    "pause": (each_node("pause"), None),
    "isolate": (each_node("isolate"), None),
    "partition": (lambda cluster: cluster.partition(["n1"], ["n2"]), None),
    "block_link": (lambda cluster: [cluster.block_link(*each) for each in links_to_followers(cluster)], None),
    "slow_link": (each_node("slow_link", 2.0), None),
    "slow_disk": (each_node("slow_disk", 2.0), None),
    "hung disk": (each_node("slow_disk", math.inf), None),
    "fill_disk": (each_node("fill_disk"), False),
    "cut_clients": (lambda cluster: cluster.cut_clients(), False),
    "reset clients": (lambda cluster: cluster.cut_clients(reset=True), False),
    "slow_clients": (lambda cluster: cluster.slow_clients(bytes_per_s=100_000), None),
    "lose_responses": (lambda cluster: cluster.lose_responses(), True),
}


def links_to_followers(cluster):
    return [(source, target) for target in cluster.followers() for source in set(cluster.node_ids) - {target}]


@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_fails_a_write_until_the_reset(cluster, fault):
    inject, is_stored = FAULTS[fault]
    with Client(cluster.servers, append_timeout_ms=1_500) as client:
        client.create_topic("t")
        client.append("t", b"before")
        inject(cluster)
        with pytest.raises(QuorumlogError):
            client.append("t", bytes(600_000))
        cluster.reset()
    cluster.client().append("t", b"after")
    sizes = [len(each.value) for each in cluster.client().consumer("t", end="latest")]
    assert is_stored in (None, 600_000 in sizes)
    assert [each for each in sizes if each != 600_000] == [6, 5]


async def test_a_removed_node_rejoins_with_an_empty_disk(cluster):
    topic, (node_id, _) = cluster.topic(), cluster.followers()
    async with AsyncClient(cluster.servers) as client:
        await client.append(topic, b"kept")
        cluster.remove(node_id)
        assert node_id not in {each.node_id for each in (await client.status()).nodes}
        cluster.rejoin(node_id)
        assert (await client.read(topic, 0, from_node=node_id)).value == b"kept"
