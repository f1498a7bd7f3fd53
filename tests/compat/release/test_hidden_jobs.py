"""The clients of the last release keep their delayed jobs through an upgrade from level 7."""

import pytest

from quorumlog.client import Client, Unsupported
from tests.compat.golden import unpack_cluster
from tests.compat.previous.build import CHECKOUT, released_build
from tests.support.releases import switch, upgrade
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

SEND = """
import sys
from quorumlog.client import Client
with Client(sys.argv[1], connect_timeout_ms=60_000) as client:
    client.create_topic("jobs")
    print(client.queue("jobs", group="q").send(b"hidden", delay="1s").topic)
"""
WORK = """
import sys
from quorumlog.client import Client
with Client(sys.argv[1]) as client, client.queue("jobs", group="q", idle_ms=30_000) as queue:
    job = queue.next_job()
    print(job.topic, job.record.offset, job.value, job.ack(), list(client.consumer("jobs", end="latest")))
"""


def test_its_worker_gets_the_private_job_that_its_consumer_does_not_see(start_cluster, tmp_path):
    old, cluster = released_build(), unpack_cluster("0.8.0/node", tmp_path, start_cluster)
    switch(cluster, old, "n1")
    address = cluster["n1"].client_address
    assert old.python("-c", SEND, address).startswith("_later.")
    with Client(address) as client, pytest.raises(Unsupported, match="level 7"):
        client.queue("jobs", group="q").send(b"early", delay="1h")
    switch(cluster, CHECKOUT, "n1")
    with Client(address) as client:
        eventually(lambda: upgrade(client) == CHECKOUT.level, "the level rises")
    assert old.python("-c", WORK, address).split() == ["jobs", "0", "b'hidden'", "True", "[]"]
