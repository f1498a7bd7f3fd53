"""Clients that reach the nodes only through the proxies of docs/operate/proxies.md."""

import itertools
import json
import os
import re
import shutil
import socket
import subprocess
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from typing import NamedTuple

import pytest

from quorumlog.client import Client, Tls
from quorumlog.client.base import errors
from quorumlog.client.connection import silence
from quorumlog.client.grpc.transport import GrpcTransport
from quorumlog.command.main import main
from quorumlog.proto.protocol import MIB
from tests.support.certificates import TestAuthority
from tests.support.docs.pages import DOCS, blocks
from tests.support.nodes import NodeCluster, free_ports
from tests.support.programs import found
from tests.support.records import LARGEST_RECORDS, Records, failover_options, store_largest_record
from tests.support.spans import collect
from tests.support.waiting import UNIT_S, eventually

PRINTED = {each.argument: each.text for each in blocks(DOCS / "operate" / "proxies.md")}
DEFAULTS = re.sub(r"(?m)^ *(ssl_|client_|grpc_read|keepalive).*\n| ssl\b", "", PRINTED["quorumlog.conf"])
CONFIGS = {
    "haproxy": PRINTED["haproxy.cfg"],
    "nginx": PRINTED["quorumlog.conf"],
    "haproxy-http": PRINTED["haproxy.cfg"].partition("listen")[0] + PRINTED["haproxy-http.cfg"],
    "nginx-http": PRINTED["quorumlog-http.conf"],
    "defaults": DEFAULTS,
    "small": DEFAULTS.replace("location", "client_max_body_size 1k; location", 1),
    "impatient": DEFAULTS.replace("location", "grpc_read_timeout 1s; location", 1),
}
TIMEOUT_MS = int(20_000 * UNIT_S)
NUMBERS = itertools.count()


class Proxy(NamedTuple):
    address: str
    tls: Tls | None
    log: os.PathLike

    def client(self, **options):
        return Client(self.address, tls=self.tls, **options)


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def running(name, directory, ports, tls):
    (port,) = free_ports(1)
    text = re.sub(r"10\.0\.0\.9:\d+", f"127.0.0.1:{port}", CONFIGS[name])
    for number, (client, http) in enumerate(ports, 1):
        text = text.replace(f"10.0.0.{number}:9650", f"127.0.0.1:{client}")
        text = text.replace(f"10.0.0.{number}:9652", f"127.0.0.1:{http}")
        text = text.replace("port 9652", f"port {http}", 1)
    if name.startswith("haproxy"):
        command = [found("haproxy"), "-db", "-n", "200", "-f", name]
    else:
        command = [found("nginx"), "-e", "stderr", "-p", directory, "-c", name]
        kinds = "client_body", "proxy", "fastcgi", "uwsgi", "scgi"
        text += "".join(f"{kind}_temp_path temp;" for kind in kinds)
        text = f"daemon off; master_process off; pid {name}.pid; events {{}} http {{access_log off; {text}}}"
    (directory / name).write_text(text + "\n")
    log = directory / f"{name}.log"
    with log.open("w") as output, subprocess.Popen(command, cwd=directory, stderr=output) as process:
        try:
            eventually(lambda: is_listening(port), f"{name} listens")
            yield Proxy(f"127.0.0.1:{port}", tls if name == "nginx" else None, log)
        finally:
            process.kill()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with NodeCluster(tmp_path_factory.mktemp("nodes")) as nodes:
        yield nodes


@pytest.fixture(scope="module")
def proxies(cluster, tmp_path_factory):
    directory = tmp_path_factory.mktemp("proxies")
    authority = TestAuthority(directory / "ca")
    shutil.copy(authority.node("proxy").certificate, directory / "proxy.pem")
    shutil.copy(authority.node("proxy").key, directory / "proxy.key")
    with ExitStack() as stack:
        ports = []
        for node in cluster:
            client, http, closed, also_closed = free_ports(4)
            ports.append((client, http))
            addresses = {
                "client.external_listen": client,
                "http.listen": http,
                "client.external": closed,
                "wire.advertised": also_closed,
            }
            settings = {key: f"127.0.0.1:{port}" for key, port in addresses.items()}
            settings |= {"http.records": "true", "http.hosts": "log.example.com", **LARGEST_RECORDS}
            node.configure(cluster._nodes.settings_of(node.node_id) | settings)
        cluster.start()
        cluster.wait_for_leader()
        tls = Tls(authority.file)
        yield {name: stack.enter_context(running(name, directory, ports, tls)) for name in CONFIGS}


def new_topic(client, partitions=1):
    name = f"topic-{next(NUMBERS)}"
    client.create_topic(name, partitions)
    return name


def stored(client, topic):
    with client.consumer(topic, end="latest", consistency="linearizable") as consumer:
        return [each.value for each in sorted(consumer, key=lambda each: each.partition)]


def first_attempts(queue, count):
    """Acknowledge jobs, and return their values by offset, because a queue keeps no order."""
    values = {}
    for job in itertools.islice(queue, count):
        assert job.attempt == 1
        values[job.record.offset] = job.value
        job.ack()
    return [values[offset] for offset in sorted(values)]


def random_values(count, size):
    return [os.urandom(size) for _ in range(count)]


@pytest.mark.parametrize("fast_wire", [True, False])
@pytest.mark.parametrize("name", ["haproxy", "nginx", "defaults"])
@pytest.mark.sample(6)
def test_everyday_calls_carry_more_than_a_stream_may(proxies, name, fast_wire):
    values = random_values(4, 400_000)
    with proxies[name].client(fast_wire=fast_wire) as client:
        topic = new_topic(client)
        for value in values:
            with client.transaction() as transaction:
                transaction.send(topic, value)
        with client.consumer(topic, group=topic) as consumer:
            assert [each.value for each in itertools.islice(consumer, 4)] == values
        with client.queue(new_topic(client), group=f"{topic}.jobs") as queue:
            for value in values:
                queue.send(value)
            assert first_attempts(queue, 4) == values
        with client.table(new_topic(client)) as table:
            for value in values:
                table.put(b"key", value)
                assert table.get(b"key") == value


@pytest.mark.parametrize("is_idempotent", [True, False])
@pytest.mark.parametrize("fast_wire", [True, False])
@pytest.mark.parametrize("name", ["haproxy", "nginx", "defaults"])
@pytest.mark.sample(6)
def test_bulk_writes_are_stored_once_and_in_order(proxies, name, fast_wire, is_idempotent):
    small = random_values(12_000, 100)
    large = random_values(2400, 1000)
    single = random_values(4, 400_000)
    with proxies[name].client(fast_wire=fast_wire) as client:
        topic = new_topic(client, 3)
        with client.producer(enable_idempotence=is_idempotent, delivery_timeout_ms=TIMEOUT_MS) as producer:
            producer.submit_many(topic, small, partition=0)
            for value in large:
                producer.submit(topic, value, partition=1)
            for value in single:
                producer.send(topic, value, partition=2)
        assert stored(client, topic) == small + large + single


@pytest.mark.parametrize("is_idempotent", [True, False])
def test_a_record_above_the_limit_fails_alone_and_is_not_written(proxies, is_idempotent):
    with proxies["defaults"].client() as client:
        topic = new_topic(client)
        with client.producer(enable_idempotence=is_idempotent, delivery_timeout_ms=TIMEOUT_MS) as producer:
            deliveries = [producer.submit(topic, value) for value in (b"before", bytes(MIB), b"after")]
            with pytest.raises(errors.RecordTooLarge) as raised:
                deliveries[1].result()
        assert not raised.value.outcome_unknown
        assert stored(client, topic) == [b"before", b"after"]


def test_trace_headers_count_towards_the_limit(proxies, monkeypatch):
    collect(monkeypatch)
    values = random_values(8000, 100)
    with proxies["defaults"].client() as client:
        topic = new_topic(client)
        with client.producer(linger_ms=TIMEOUT_MS) as producer:
            for value in values:
                producer.submit(topic, value)
        assert stored(client, topic) == values


def test_a_transaction_above_the_limit_fails_and_the_next_one_commits(proxies):
    with proxies["defaults"].client() as client:
        topic = new_topic(client)
        with pytest.raises(errors.TransactionTooLarge) as raised, client.transaction() as transaction:
            transaction.send(topic, bytes(MIB))
        assert not raised.value.outcome_unknown
        with client.transaction() as transaction:
            transaction.send(topic, b"next")
        assert stored(client, topic) == [b"next"]


@pytest.mark.parametrize("name", ["haproxy", "nginx"])
def test_the_printed_configurations_take_large_writes(proxies, name):
    with proxies[name].client() as client:
        topic = new_topic(client)
        with client.producer() as producer:
            producer.send(topic, bytes(MIB))
        with client.transaction() as transaction:
            transaction.send(topic, bytes(MIB))
        assert stored(client, topic) == [bytes(MIB)] * 2


@pytest.mark.long
def test_members_outlive_streams_that_reach_the_limit(proxies):
    values = random_values(150, 10)
    with proxies["defaults"].client() as client, client.producer() as producer:
        topic = new_topic(client)
        producer.send_many(topic, values)
    with proxies["small"].client() as client:
        with client.consumer(topic, group=topic, commit="manual") as consumer:
            for value, record in zip(values, consumer, strict=False):
                assert record.value == value
                consumer.commit()
        resets = proxies["small"].log.read_text().count("/Join")
        with client.queue(topic, group=f"{topic}.jobs") as queue:
            assert first_attempts(queue, len(values)) == values
    assert 0 < resets < proxies["small"].log.read_text().count("/Join")


@pytest.mark.long
def test_a_producer_and_a_member_outlive_idle_timeouts(proxies):
    proxy = proxies["impatient"]
    with proxy.client() as client, client.producer(enable_idempotence=False) as producer:
        topic = new_topic(client)
        producer.send(topic, b"before")
        with client.consumer(topic, group=topic) as consumer:
            assert next(consumer).value == b"before"
            eventually(lambda: "/ProduceStream" in proxy.log.read_text(), "the producer's stream ends")
            eventually(lambda: proxy.log.read_text().count("/Join") > 1, "the member's stream ends twice")
            producer.send(topic, b"after")
            assert next(consumer).value == b"after"


@pytest.mark.parametrize("name", ["haproxy", "nginx", "defaults"])
def test_a_plain_stub_writes_and_reads(proxies, name):
    proxy = proxies[name]
    with proxy.client() as client, Records(proxy.address, tls=proxy.tls) as records:
        topic = new_topic(client)
        records.produce(topic, b"value")
        (record,) = eventually(lambda: records.read(topic), "a node has the record")
        assert record.value == b"value"


@contextmanager
def from_a_page(proxy, topic, value=None, count=1, name="log.example.com", **headers):
    """Read a topic, or write to it, as a page does that was loaded from the proxy."""
    host = proxy.address.replace("127.0.0.1", name)
    headers |= {"Host": host, "Origin": f"http://{host}", "Content-Type": "application/json"}
    body = value and json.dumps({"records": [{"value": value}] * count})
    with closing(HTTPConnection(proxy.address, timeout=TIMEOUT_MS / 1000)) as connection:
        connection.request("POST" if body else "GET", f"/v1/topics/{topic}/records", body, headers)
        with connection.getresponse() as response:
            yield response


@pytest.mark.parametrize("name", ["haproxy-http", "nginx-http"])
def test_a_page_writes_and_follows_a_topic_over_http(proxies, name):
    with proxies["haproxy"].client() as client:
        topic = new_topic(client)
    with from_a_page(proxies[name], topic, Accept="text/event-stream") as events:
        with from_a_page(proxies[name], topic, "live") as response:
            assert response.status == 200
        event = next(line for line in events if b'"value"' in line)
        assert json.loads(event.removeprefix(b"data: "))["value"] == "live"
    with from_a_page(proxies[name], topic, "x" * 1_000_000, count=4) as response:
        assert response.status == 200
    with from_a_page(proxies[name], topic, name="other.example.com") as response:
        assert response.status == 421


@pytest.mark.long
def test_the_documented_channels_read_the_largest_record(proxies):
    with proxies["haproxy"].client() as client, Records(proxies["haproxy"].address) as records:
        topic = new_topic(client)
        size = len(store_largest_record(records, topic))
        assert [len(each) for each in stored(client, topic)] == [size]
    for proxy in (proxies["haproxy"], proxies["nginx"]):
        with Records(proxy.address, failover_options(), proxy.tls) as records:
            assert [len(each.value) for each in records.read(topic)] == [size]
    for proxy in (proxies["haproxy-http"], proxies["nginx-http"]):
        with from_a_page(proxy, topic) as response:
            assert [len(each["value"]) for each in json.load(response)["records"]] == [size]
        with from_a_page(proxy, topic, Accept="text/event-stream") as events:
            event = next(line for line in events if b'"value"' in line)
            assert len(json.loads(event.removeprefix(b"data: "))["value"]) == size


def test_a_named_node_is_reached_through_a_tcp_balancer(proxies, cluster):
    with proxies["haproxy"].client() as client, client.producer() as producer:
        producer.send(topic := new_topic(client), b"value")
    for name in (node.node_id for node in cluster):
        with proxies["haproxy"].client() as client:
            (status,) = client.status(node=name, local=True).nodes
            assert status.node_id == name
            assert client.check_health("leader", node=name, timeout_ms=TIMEOUT_MS) == (
                status.role == "leader"
            )
            for from_node in (name, "leader"):
                assert client.consumer(topic, from_node=from_node).getone().value == b"value"


def test_the_cli_needs_only_the_ca(proxies, tmp_path, monkeypatch):
    address, tls, _ = proxies["nginx"]
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    assert main(f"topic ls -s {address} --ca {tls.ca}".split()) == 0
    monkeypatch.setenv("QUORUMLOG_CA", str(tls.ca))
    assert main(f"topic ls -s {address}".split()) == 0
    monkeypatch.delenv("QUORUMLOG_CA")
    assert main(f"profile create proxy -s {address} --ca {tls.ca}".split()) == 0
    assert main(["topic", "ls"]) == 0


@pytest.mark.parametrize("name", ["haproxy", "nginx"])
@pytest.mark.long
def test_readers_leave_a_frozen_node(proxies, cluster, name, monkeypatch):
    async def answered_by_another_node(self):
        pass

    if name == "nginx":
        monkeypatch.setattr(silence, "_IDLE_LOOK_S", 0.5)
        monkeypatch.setattr(GrpcTransport, "_check_health", answered_by_another_node)
    with Client(cluster.bootstrap_servers) as direct, direct.producer() as producer, ExitStack() as stack:
        topic = new_topic(direct)
        producer.send(topic, b"before")
        frozen = next(node for node in cluster if node.node_id != direct.status().leader_id)
        consumers = []
        for _ in range(8):
            consumers.append(stack.enter_context(proxies[name].client()).consumer(topic))
            assert consumers[-1].getone().value == b"before"
        frozen.pause()
        stack.callback(frozen.resume)
        producer.send(topic, b"after")
        for consumer in consumers:
            assert [each.value for each in consumer.getmany(TIMEOUT_MS)] == [b"after"]


def test_new_producers_pass_a_frozen_node_without_a_timeout(proxies, cluster):
    with proxies["defaults"].client(attempt_timeout_ms=10 * TIMEOUT_MS) as client, ExitStack() as stack:
        topic = new_topic(client)
        frozen = cluster[cluster.followers()[0]]
        frozen.pause()
        stack.callback(frozen.resume)
        for offset in range(6):
            with client.producer(delivery_timeout_ms=TIMEOUT_MS) as producer:
                assert producer.send(topic, b"value").offset == offset


@pytest.mark.long
def test_http_requests_pass_a_dead_node(proxies, cluster):
    with proxies["haproxy"].client() as client:
        topic = new_topic(client)
    dead = cluster[cluster.followers()[0]]
    dead.kill()
    try:
        for name in ["haproxy-http", "nginx-http"] * 3:
            with from_a_page(proxies[name], topic, "value") as response:
                assert response.status == 200
    finally:
        cluster.start(dead.node_id)


def test_a_node_with_tls_refuses_a_client_with_only_the_ca(tmp_path):
    authority = TestAuthority(tmp_path / "ca")
    login = f"127.0.0.1:{free_ports(1)[0]}"
    with NodeCluster(tmp_path / "nodes", 1, {"login.listen": login}, authority=authority) as cluster:
        cluster.start()
        with pytest.raises(errors.Unauthenticated), Client(login, tls=Tls(authority.file)) as client:
            client.list_topics()
        client = Client(cluster.bootstrap_servers, tls=Tls(authority.file), connect_timeout_ms=500)
        with pytest.raises(errors.ConnectionFailed), client:
            client.list_topics()
