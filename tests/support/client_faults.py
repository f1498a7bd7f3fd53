"""Checks of the faults between programs and nodes. They hold for processes and for containers alike."""

import json
import socket
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorumlog.client import Client, QuorumlogError
from tests.support.waiting import eventually

QUICK_MS = 1_500
_CHILD = """
import sys, quorumlog
try:
    quorumlog.Client(sys.argv[1], request_timeout_ms=int(sys.argv[2])).list_topics()
except quorumlog.client.Unavailable:
    sys.exit(3)
"""


class Native:
    """A program that writes with the Python client, and has had time to learn all addresses."""

    def __init__(self, cluster, topic, stack, **options):
        self._topic = topic
        self._client = stack.enter_context(Client(cluster.servers, **options))
        self._client.status()
        self._producer = self._client.producer(delivery_timeout_ms=QUICK_MS)

    def write(self, value):
        try:
            self._producer.send(self._topic, value)
        except QuorumlogError:
            return False
        return True


class Http:
    """Each request has a connection of its own, as with curl. A follower forwards it."""

    def __init__(self, cluster, topic, _stack):
        follower = next(each for each in cluster.node_ids if each != cluster.wait_leader())
        self._url = f"http://{cluster.http_address(follower)}/v1/topics/{topic}/records"

    def write(self, value):
        body = json.dumps({"records": [{"value": value.decode()}]}).encode()
        request = urllib.request.Request(self._url, body, {"Content-Type": "application/json"})
        try:
            urllib.request.urlopen(request, timeout=QUICK_MS / 1000).close()
        except OSError:
            return False
        return True


class Kafka:
    def __init__(self, cluster, topic, _stack):
        from confluent_kafka import Producer

        self._topic = topic
        settings = {"message.timeout.ms": QUICK_MS, "retries": 0, "linger.ms": 0, "log_level": 0}
        self._producer = Producer({"bootstrap.servers": cluster.bootstrap_servers, **settings})

    def write(self, value):
        errors = []
        self._producer.produce(self._topic, value, on_delivery=lambda error, _: errors.append(error))
        assert self._producer.flush(30) == 0
        return errors[0] is None


PROGRAMS = {
    "fast wire": Native,
    "gRPC": lambda *arguments: Native(*arguments, fast_wire=False),
    "HTTP": Http,
    "Kafka": Kafka,
}
# Each fault, and whether a write that fails under it is stored.
FAULTS = {
    "packets vanish": (lambda cluster: cluster.cut_clients(), False),
    "connections are reset": (lambda cluster: cluster.cut_clients(reset=True), False),
    "responses are lost": (lambda cluster: cluster.lose_responses(), True),
}


def check_fault(cluster, fault, stack):
    """No program gets an acknowledgement during the fault, while the fixture's own calls work."""
    inject, is_stored = FAULTS[fault]
    topic = cluster.topic()
    programs = {name: make(cluster, topic, stack) for name, make in PROGRAMS.items()}
    for name, program in programs.items():
        eventually(lambda program=program: program.write(b"before"), f"{name} writes")
    inject(cluster)
    with ThreadPoolExecutor(len(programs)) as threads:
        writes = {name: threads.submit(program.write, name.encode()) for name, program in programs.items()}
    assert [name for name, write in writes.items() if write.result()] == []
    cluster.topic()
    cluster.wait_caught_up()
    cluster.heal()
    for name, program in programs.items():
        eventually(lambda program=program: program.write(b"after"), f"{name} writes again")
    values = {record.value for record in cluster.client().consumer(topic, end="latest")}
    assert values - {b"before", b"after"} == {name.encode() for name in programs if is_stored}


def check_child_and_reset(cluster):
    """A child process is affected too, only the named node is cut, and reset() undoes the fault."""

    def exit_code(servers, timeout_ms):
        return subprocess.run(
            [sys.executable, "-c", _CHILD, servers, str(timeout_ms)], check=False
        ).returncode

    cluster.cut_clients("n1", reset=True)
    assert exit_code(cluster.address("n1"), QUICK_MS) == 3
    with pytest.raises(ConnectionResetError), connect(cluster.http_address("n1")) as connection:
        connection.recv(1)
    assert exit_code(cluster.address("n2"), 30_000) == 0
    cluster.reset()
    assert exit_code(cluster.address("n1"), 30_000) == 0


def check_slowness(cluster):
    """These are lower bounds, which a busy machine cannot break."""
    topic, client = cluster.topic(), cluster.client()
    client.append(topic, b"connected")
    for slowness, size, least_s in ({"delay_s": 0.15}, 1, 0.3), ({"bytes_per_s": 200_000}, 100_000, 0.5):
        cluster.slow_clients(**slowness)
        began_s = time.monotonic()
        client.append(topic, bytes(size))
        assert time.monotonic() - began_s >= least_s
        cluster.heal()


def connect(address):
    host, _, port = address.rpartition(":")
    return socket.create_connection((host, int(port)), 10)
