"""A producer of keyed records, while leadership moves between this build and 0.6.0."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorumlog.client import Client, ProducerRecord
from tests.compat.previous.build import released_build
from tests.support.releases import lead
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("route", ["leader", "any"])
def test_either_release_may_lead_and_both_serve_every_record(start_cluster, route):
    cluster = start_cluster(3, serving=False)
    cluster["n1"].environment.update(released_build("6f31a0f").environment)
    cluster.start()
    results, stop = [], threading.Event()

    def produce():
        numbers = itertools.count()
        with Client(cluster["n1"].client_address, route=route) as own, own.producer() as producer:
            while not stop.is_set():
                records = [ProducerRecord(b"%d" % n, b"%d" % (n % 97)) for n in itertools.islice(numbers, 40)]
                results.extend(producer.send_records("orders", records))

    with Client(cluster.bootstrap_servers) as client, ThreadPoolExecutor(1) as pool:
        client.create_topic("orders", 20)
        producing = pool.submit(produce)
        try:
            for leader in ("n2", "n1", "n3", "n1", "n2"):
                lead(client, leader)
                enough = len(results) + 400
                eventually(lambda enough=enough: len(results) > enough or producing.done(), "more records")
        finally:
            stop.set()
        producing.result()
        expected = {(each.partition, each.offset): b"%d" % n for n, each in enumerate(results)}
        for node in ("n1", "n2"):
            with client.consumer(
                "orders", end="latest", from_node=node, consistency="linearizable"
            ) as consumer:
                assert {(each.partition, each.offset): each.value for each in consumer} == expected
    for key in range(97):
        offsets = [each.offset for each in results[key::97]]
        assert offsets == sorted(set(offsets))
