"""Three nodes whose disks fill up together: deleting data must free them."""

import os

import pytest

from quorumlog.client import QuorumlogError
from quorumlog.storage.log import LogOptions
from tests.explore.simulation.cluster import Cluster
from tests.explore.simulation.program import Program

CAPACITY = 1 << 20


@pytest.mark.slow
@pytest.mark.parametrize("remedy", ["delete", "trim", "limit"])
def test_deleting_data_frees_full_disks_beside_a_record_that_stays(remedy):
    cluster = Cluster(3, seed=1, options=LogOptions(64 << 10, segment_entries=100, reserve_bytes=128 << 10))
    cluster.start()
    leader = cluster.await_leader()
    for node in cluster.members():  # the followers are full first
        node.disk.capacity = CAPACITY + (20_000 if node is leader else 0)
    program = Program(cluster, "program")
    client = program.client

    def do(work):
        task = program.loop.spawn(work)
        cluster.run_until(task.done, 120.0)
        return task.result()

    async def fill(count):
        async with client.producer(delivery_timeout_ms=2_000) as producer:
            for topic, size in [("forever", 0), *[("busy", 5_000)] * count]:
                value = b"%s;" % os.urandom(size + 4).hex().encode()[: size + 8]
                cluster.history.sends(value)
                await producer.send(topic, value)

    async def records_in(topic):
        async with client.consumer(topic, end="latest") as consumer:
            return len([each async for each in consumer])

    do(client.create_topic("forever"))
    do(client.create_topic("busy"))
    with pytest.raises(QuorumlogError):
        do(fill(500))
    assert all("DISK_FULL" in node.consensus.alarms for node in cluster.members())
    if remedy == "delete":
        do(client.delete_topic("busy"))
    elif remedy == "trim":
        do(client.trim_topic("busy", -1))
    else:
        do(client.alter_topic("busy", retention_records=1))
    cluster.run_until(lambda: all(node.disk.used() < CAPACITY // 2 for node in cluster.members()), 60.0)
    do(fill(0))
    assert do(records_in("forever")) == 2
    cluster.close()
