"""The client's calls for keys, in a cluster that still has nodes of 0.8.0."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from quorumlog.client import Client, GuardFailed, Unsupported
from tests.compat.previous.build import next_build, released_build
from tests.support.releases import lead, switch

pytestmark = pytest.mark.slow

KEY = b"ada"


def count_in_table(client, topic):
    with client.table(topic) as table:
        for _ in range(5):
            table.update(KEY, lambda value: (value or b"") + b"+")


def test_reads_find_an_upgraded_node_and_only_tables_write_to_an_old_leader(start_cluster, tmp_path):
    cluster, old = start_cluster(serving=False), released_build()
    switch(cluster, old, *cluster.nodes)
    first, second, upgraded = cluster.nodes
    with Client(cluster.bootstrap_servers) as client:
        client.create_topic("t", partitions=2)
        for number in range(4):
            last = client.append("t", b"%d" % number, KEY, partition=number % 2)
        for call in (
            lambda: client.read_key("t", KEY),
            lambda: client.read_last("t", KEY),
            lambda: client.consumer("t", key=KEY).getone(),
            lambda: client.append("t", b"refused", KEY, if_unchanged=last),
        ):
            with pytest.raises(Unsupported, match=r"0\.8\.0"):
                call()

        switch(cluster, next_build(tmp_path, old), upgraded)
        lead(client, first)
        for _ in range(6):  # each client begins with a random node
            with Client(cluster.bootstrap_servers) as one, Client(cluster.bootstrap_servers) as other:
                page = one.read_key("t", KEY, count=1, reverse=True, after=last)
                rest = other.read_key("t", KEY, reverse=True, cursor=page.cursor)
                assert [each.value for each in (*page, *rest)] == [b"3", b"2", b"1", b"0"]
        with pytest.raises(Unsupported):
            client.read_key("t", KEY, reverse=True, cursor=page.cursor, from_node=second)
        with client.consumer("t", key=KEY, start="latest") as consumer:
            client.append("t", b"new", KEY)
            assert consumer.getone().value == b"new"

        for key_guards in False, True:
            topic = client.create_topic(f"table-{key_guards}", partitions=2, key_guards=key_guards).name
            with ThreadPoolExecutor(3) as threads:
                list(threads.map(count_in_table, [client] * 3, [topic] * 3))
            with client.table(topic) as table:
                entry = table.entry(KEY)
                assert entry.value == b"+" * 15
                client.add_partitions(topic, 3, force=True)
                table.put(KEY, b"grown", if_unchanged=entry)
                with pytest.raises(GuardFailed):
                    table.put(KEY, b"stale", if_unchanged=entry)
