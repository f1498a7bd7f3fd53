"""Records over HTTP from a real browser: an EventSource through a failover, and pages of other sites."""

import csv
import itertools
import json
import socket
import subprocess
import threading
from contextlib import closing, contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest

from quorumlog.local.addresses import free_ports
from quorumlog.testing.cluster import LocalCluster
from tests.support.docs.pages import DOCS, blocks
from tests.support.programs import found
from tests.support.waiting import eventually

FORGED = '\n\nid: 0\revent: error\r\ndata: {"value": "forged"}\n\n\u2028\0'
WRITE = {
    "method": "POST",
    "headers": {"Content-Type": "application/json"},
    "body": '{"records": [{"value": "from a page"}]}',
}


@pytest.fixture(scope="module")
def site_port(tmp_path_factory):
    """Serves an empty page under any name."""
    handler = partial(SimpleHTTPRequestHandler, directory=tmp_path_factory.mktemp("site"))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield server.server_port
        server.shutdown()


@pytest.fixture(scope="module")
def nodes(tmp_path_factory, site_port):
    settings = {"http.records": "true", "http.origins": f"http://shop.test:{site_port}"}
    with LocalCluster(tmp_path_factory.mktemp("nodes"), settings=settings) as cluster:
        yield cluster


@contextmanager
def page_at(browser, url):
    with closing(browser.page(800, 600)) as page:
        page.go(url)
        eventually(lambda: page.ask("location.href") == url, "the page loads")
        yield page


@contextmanager
def haproxy(nodes, mode, directory):
    """Yield the address of the documented configuration, and a function that lists the nodes in use."""
    port, stats_port = free_ports(2)
    (text,) = (
        each.text for each in blocks(DOCS / "operate" / "proxies.md") if each.argument == "haproxy.cfg"
    )
    text = text.replace("10.0.0.9:9650", f"127.0.0.1:{port}").replace("mode tcp", f"mode {mode}")
    for number in (1, 2, 3):
        text = text.replace(f"10.0.0.{number}:9650 port 9652", nodes.http_address(f"n{number}"))
    (directory / "haproxy.cfg").write_text(f"global\n  stats socket ipv4@127.0.0.1:{stats_port}\n{text}\n")

    def servers():
        with socket.socket() as stats, stats.makefile() as lines:
            if stats.connect_ex(("127.0.0.1", stats_port)):
                return []
            stats.sendall(b"show stat -1 4 -1\n")
            return list(csv.DictReader(lines))

    with subprocess.Popen([found("haproxy"), "-db", "-n", "200", "-f", directory / "haproxy.cfg"]) as process:
        try:
            eventually(servers, "HAProxy listens")
            yield f"127.0.0.1:{port}", lambda: [row["svname"] for row in servers() if int(row["scur"])]
        finally:
            process.kill()


@pytest.mark.parametrize(("mode", "kills_leader"), [("tcp", True), ("http", False)])
def test_an_event_source_gets_each_record_once_while_its_node_is_killed(
    browser, nodes, site_port, tmp_path, mode, kills_leader
):
    topic = nodes.topic(partitions=3)
    numbers = itertools.count()
    sent = []

    def send_ten():
        for number in itertools.islice(numbers, 10):
            value = f"{number}{FORGED}"
            written = producer.send(topic, value.encode(), partition=number % 3)
            sent.append([written.partition, written.offset, value])

    with (
        haproxy(nodes, mode, tmp_path) as (address, in_use),
        page_at(browser, f"http://shop.test:{site_port}/") as page,
        nodes.client() as client,
        client.producer() as producer,
    ):
        send_ten()
        page.ask(f"""
            var seen = [], source = new EventSource("http://{address}/v1/topics/{topic}/records");
            source.onmessage = (event) => seen.push(JSON.parse(event.data));
        """)
        eventually(lambda: page.ask("seen.length") >= len(sent), "the first records arrive")
        (victim,) = in_use()
        client.transfer_leadership(victim if kills_leader else min({"n1", "n2"} - {victim}))
        send_ten()
        killing = threading.Thread(target=nodes.kill, args=[victim])
        killing.start()
        for _ in range(5):
            send_ten()
        killing.join()
        send_ten()
        eventually(lambda: page.ask("seen.length") >= len(sent), "the stream resumes", 60)
        seen = page.ask("seen.map((each) => [each.partition, each.offset, each.value])")
    nodes.start(victim)
    nodes.wait_caught_up()
    assert sorted(seen, key=lambda each: each[0]) == sorted(sent)


def test_only_the_page_of_a_listed_origin_reads_and_writes(browser, nodes, site_port):
    topic = nodes.topic()
    address = nodes.http_address(nodes.wait_leader())
    path = f"/v1/topics/{topic}/records"

    def status(url, options):
        script = f"fetch({json.dumps(url)}, {json.dumps(options)}).then((each) => each.status, () => null)"
        return page.ask(script, awaits=True)

    with page_at(browser, f"http://shop.test:{site_port}/") as page:
        assert [status(f"http://{address}{path}", each) for each in (WRITE, {})] == [200, 200]
    with page_at(browser, f"http://other.test:{site_port}/") as page:
        for options in (WRITE, WRITE | {"mode": "no-cors"}, {}):
            assert not status(f"http://{address}{path}", options)
    # After DNS rebinding, a page has the node's address under its own name.
    rebound = address.replace("127.0.0.1", "other.test")
    with page_at(browser, "about:blank") as page:
        page.call("Page.setBypassCSP", enabled=True)  # that page would not have the node's policy
        page.go(f"http://{rebound}/")
        eventually(lambda: page.ask("location.host") == rebound, "the page loads")
        assert [status(path, each) for each in (WRITE, {})] == [421, 421]
    with nodes.client() as client, client.consumer(topic, end="latest") as consumer:
        assert [each.value for each in consumer] == [b"from a page"]
