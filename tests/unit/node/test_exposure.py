"""What a node serves on ports beyond loopback without TLS."""

import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.config.node_config import ConfigError
from quorumlog.node.config.settings import SETTINGS
from quorumlog.node.security.access import PERMISSIONS
from tests.support.certificates import TestAuthority
from tests.support.local_node import config_for
from tests.support.node.access import tls_settings
from tests.support.web import get

# The login port is refused without TLS on any address.
LISTENERS = [key for key in SETTINGS if key.endswith("listen") and key != "login.listen"]
ALL_ON_LOOPBACK = {
    **{key: f"127.0.0.1:{port}" for port, key in enumerate(LISTENERS, 1)},
    **{f"{name}.advertised": "n1.example:1" for name in ("client", "peer", "kafka")},
    **{f"{name}.external": "n1.example:2" for name in ("client", "wire")},
    "http.records": "true",
}


@pytest.fixture(scope="module")
def tls(tmp_path_factory):
    return tls_settings(TestAuthority(tmp_path_factory.mktemp("authority")), "n1")


@pytest.mark.parametrize("host", ["0.0.0.0", "[::]", "", "192.0.2.1", "n1.example"])
@pytest.mark.parametrize("key", LISTENERS)
def test_a_port_beyond_loopback_needs_tls_or_the_setting(tmp_path, tls, key, host):
    settings = ALL_ON_LOOPBACK | {key: f"{host}:9"}
    with pytest.raises(ConfigError, match=r"tls\.certificate.*insecure_plaintext = true") as refused:
        config_for(tmp_path, **settings)
    assert refused.value.key == key
    assert config_for(tmp_path, **settings, **tls).tls is not None
    assert config_for(tmp_path, **settings, insecure_plaintext="true").tls is None


@pytest.mark.parametrize("host", ["127.0.0.2", "[::1]", "localhost"])
def test_loopback_needs_neither(tmp_path, host):
    settings = ALL_ON_LOOPBACK | {key: f"{host}:{port}" for port, key in enumerate(LISTENERS, 1)}
    assert not config_for(tmp_path, **settings).insecure_plaintext


def test_every_kafka_port_with_sasl_in_plaintext_needs_the_setting(tmp_path, tls):
    ports = {"kafka.listen": "127.0.0.1:1,0.0.0.0:2", "kafka.advertised": "localhost:1,n1.example:2"}
    settings = {**tls, **ports, "kafka.sasl_plaintext": "true"}
    with pytest.raises(ConfigError, match=r"0\.0\.0\.0:2.*kafka\.sasl_plaintext.*insecure_plaintext"):
        config_for(tmp_path, **settings)
    assert config_for(tmp_path, **settings, insecure_plaintext="true").kafka.sasl_plaintext


async def node_with_secrets(start_node, **settings):
    """Return the HTTP address of a node that has "secret" in a record, a dead letter and a job's error."""
    node = await start_node(http__listen="0.0.0.0:0", **settings)
    async with AsyncClient(node.address) as client:
        for name in ("cards", "dead"):
            await client.create_topic(name)
        await client.append("cards", b"secret value", key=b"secret key", headers={"secret": b"secret"})
        async with client.queue(
            "cards", group="pay"
        ) as queue:  # without dead letters, an event has the error
            await (await queue.next_job()).term("cannot parse: secret value")
            await client.configure_group("pay", dead_letters="dead", max_attempts=1)
            await queue.send(b"secret value")
            await (await queue.next_job()).nack(reason="cannot parse: secret value")
        assert "secret" in str(await client.describe_group("pay"))
    return "127.0.0.1:" + node.node.http_address.rpartition(":")[2]


@pytest.mark.parametrize("insecure", ["false", "true"])
async def test_no_route_of_the_port_for_probes_returns_a_record(start_node, insecure):
    address = await node_with_secrets(start_node, insecure_plaintext=insecure)
    routes = [method.removeprefix("GET ") for method in PERMISSIONS if method.startswith("GET ")]
    refused = set()
    for topic in ("cards", "dead"):
        for route in routes:
            path = route.format(topic=topic, partition=0, offset=0, file="main.js", check="leader")
            answer = await get(address, f"{path}?name=pay")
            assert "secret" not in answer.text, path
            if answer.status != 200:
                assert answer.status == 403, path
                assert "http.records" in answer.text
                refused.add(route.removeprefix("/topics/{topic}/"))
    assert refused == {"records", "records/{partition}/{offset}", "tail"}
    assert (await get(address, "/v1/topics/cards/records")).status == 404
    assert not (await get(address, "/topics/cards")).json["may_consume"]
    metrics = (await get(address, "/metrics")).text
    assert 'topic="cards"' in metrics
    assert 'group="pay"' in metrics


async def test_with_http_records_the_status_page_shows_them(start_node):
    address = await node_with_secrets(start_node, insecure_plaintext="true", http__records="true")
    for path in ("/topics/cards/records", "/topics/cards/records/0/0", "/group?name=pay"):
        assert "secret" in (await get(address, path)).text, path
