"""What callers get of errors, of arguments that do not exist, and of methods that other clients have."""

from __future__ import annotations

import inspect
import pickle
import subprocess
import sys
import traceback
from typing import Any

import grpc.aio
import pytest

from quorumlog.client import (
    AsyncClient,
    AsyncConsumer,
    AsyncProducer,
    Client,
    Consumer,
    InvalidRequest,
    JsonSerializer,
    Producer,
    UnknownOption,
    UnknownTopic,
    WrongType,
)
from quorumlog.client.base import errors
from quorumlog.client.base.kafka_names import INSTEAD, MissingMethod
from quorumlog.client.connection.topics import most_similar
from quorumlog.embedded import AsyncEmbeddedLog, EmbeddedLog
from tests.support.client.clusters import RealCluster, addresses
from tests.support.flavours import Connect

PUBLIC = [
    AsyncClient,
    AsyncConsumer,
    AsyncProducer,
    Client,
    Consumer,
    Producer,
    AsyncEmbeddedLog,
    EmbeddedLog,
]


def files_of(error: BaseException) -> list[str]:
    """Return the files that the traceback names."""
    return [frame.filename for frame in traceback.extract_tb(error.__traceback__)]


async def test_the_cause_is_an_attribute_and_not_printed(both: tuple[Connect, RealCluster]) -> None:
    connect, cluster = both
    async with connect(addresses(cluster)) as client:
        with pytest.raises(UnknownTopic) as unknown:
            await client.describe_topic("two")
    if connect is AsyncClient:  # that one goes over gRPC here; the fast wire has no error of its own
        assert isinstance(unknown.value.cause, grpc.aio.AioRpcError)
    assert "AioRpcError" not in "".join(traceback.format_exception(unknown.value))
    assert unknown.value.__notes__ == ["create it: client.create_topic('two')"]


def test_what_the_caller_was_handling_is_printed(distant: RealCluster) -> None:
    with Client(addresses(distant)) as client:
        try:
            raise KeyError("espresso")
        except KeyError as handled:
            with pytest.raises(UnknownTopic) as unknown:
                client.describe_topic("two")
            said = unknown.value.__context__, handled
        assert said[0] is said[1]
        with pytest.raises(UnknownTopic) as unknown:
            client.describe_topic("two")
        assert unknown.value.__context__ is None


def test_an_error_can_be_pickled_whatever_its_cause_is(distant: RealCluster) -> None:
    with Client(addresses(distant)) as client, pytest.raises(UnknownTopic) as unknown:
        client.describe_topic("two")
    copy = pickle.loads(pickle.dumps(unknown.value))
    assert (str(copy), copy.hint, copy.cause) == (str(unknown.value), unknown.value.hint, None)


async def test_a_serializers_own_lines_are_shown_and_ours_are_not(both: tuple[Connect, RealCluster]) -> None:
    connect, cluster = both
    async with connect(addresses(cluster)) as client:
        producer = client.producer(value_serializer=JsonSerializer())
        for call in (lambda: producer.send("one", object()), lambda: producer.send_many("one", [object()])):
            with pytest.raises(TypeError, match="not JSON serializable") as failed:
                await call()
            assert files_of(failed.value)[-1].endswith("json/encoder.py")
            assert not [
                file for file in files_of(failed.value) if "/client/" in file and "/tests/" not in file
            ]


@pytest.mark.slow
def test_pythons_development_mode_shows_our_lines() -> None:
    program = "from quorumlog import Client; Client(9650)"
    for mode, shown in (("-X", True), ("-W", False)):
        command = [sys.executable, mode, "dev" if shown else "default", "-c", program]
        said = subprocess.run(command, capture_output=True, text=True, check=False).stderr
        assert ("endpoints.py" in said) == shown, said


@pytest.mark.parametrize("kind", PUBLIC)
def test_signatures_are_plain(kind: Any) -> None:
    """Type checkers and editors see every argument; **others would take any."""
    for name, member in inspect.getmembers(kind, inspect.isfunction):
        if not name.startswith("_") or name == "__init__":
            kinds = {each.kind for each in inspect.signature(member).parameters.values()}
            assert inspect.Parameter.VAR_KEYWORD not in kinds, name


def test_nothing_stands_in_the_table_that_is_there() -> None:
    """An entry goes when the thing itself comes."""
    kinds = {kind.__name__: kind for kind in PUBLIC}
    arguments = {
        name
        for kind in PUBLIC
        for _, member in inspect.getmembers(kind, inspect.isfunction)
        for name in inspect.signature(member).parameters
        if name != "topics"  # it has no name for callers
    }
    for entry in INSTEAD:
        kind, _, method = entry.rpartition(".")
        if kind:
            for flavour in (kinds[kind], kinds[f"Async{kind}"]):
                assert isinstance(vars(flavour)[method], MissingMethod), entry
        elif entry != "timestamp":  # send_frame() takes a column's name; send() still needs the hint
            assert entry not in arguments, entry


@pytest.mark.parametrize("flavour", [AsyncClient, Client])
def test_methods_of_kafkas_clients_say_what_does_it_here(flavour: Any) -> None:
    client = flavour("127.0.0.1:1")
    for owner, name, said in (
        (client, "subscribe", "create a consumer"),
        (client.producer(), "produce", r"call send\(topic, value\)"),
        (client.consumer(), "poll", "iterate over the consumer"),
        (client.consumer(), "commit_async", "which waits for the response"),
    ):
        with pytest.raises(AttributeError, match=rf"has no {name}\(\): .*{said}"):
            getattr(owner, name)
        assert not hasattr(owner, name)
        assert name not in dir(owner)
    with pytest.raises(AttributeError, match="no attribute 'sned'"):
        client.producer().sned  # noqa: B018


async def test_arguments_that_do_not_exist(both: tuple[Connect, RealCluster]) -> None:
    connect, cluster = both
    async with connect(addresses(cluster)) as client:
        with pytest.raises(UnknownOption, match=r"replication_factor: .* replicated to every node"):
            await client.create_topic("new", replication_factor=3)
        with pytest.raises(UnknownOption, match="did you mean partitions"):
            await client.create_topic("new", partition=3)
        with pytest.raises(TypeError, match="missing 1 required positional argument: 'name'") as missing:
            await client.create_topic()
        assert not [file for file in files_of(missing.value) if file.endswith("/surface.py")]


@pytest.mark.parametrize(
    ("method", "arguments", "expected"),
    [
        ("create_topic", (5,), "name: expected a str, got 5"),
        ("create_topic", ("new", "3"), "partitions: expected a whole number, got '3'"),
        ("create_topic", ("new", -1), "partitions: expected 0 to 4294967295, got -1"),
        ("create_topic", ("\ud800",), "name: expected text that UTF-8 can encode"),
        ("delete_topic", (None,), "name: expected a str, got None"),
        ("describe_topic", (b"t",), "name: expected a str, got b't'"),
        ("end_offsets", (5,), "topic: expected a str, got 5"),
        ("add_member", ("n4", 5), "peer_address: expected a str, got 5"),
        ("remove_member", (5,), "node_id: expected a str, got 5"),
        ("transfer_leadership", (5,), "target: expected a str, got 5"),
        ("check_stop", (5,), "node_id: expected a str, got 5"),
        ("sum_segments", (5,), "node: expected a str, got 5"),
        ("check_health", (5,), "service: expected a str, got 5"),
    ],
)
async def test_arguments_of_the_wrong_type(
    both: tuple[Connect, RealCluster], method: str, arguments: tuple[Any, ...], expected: str
) -> None:
    connect, cluster = both
    async with connect(addresses(cluster)) as client:
        with pytest.raises(InvalidRequest) as refused:
            await getattr(client, method)(*arguments)
    assert str(refused.value).startswith(expected)


@pytest.mark.parametrize(
    "servers", [9650, ("localhost", 9650), None, b"localhost:9650", {"bootstrap.servers": "a"}]
)
@pytest.mark.parametrize("flavour", [AsyncClient, Client])
def test_servers_of_the_wrong_type(flavour: Any, servers: Any) -> None:
    with pytest.raises(WrongType, match="servers: expected 'host:port' or a list of addresses, got"):
        flavour(servers)
    with pytest.raises(WrongType, match="tls: expected Tls"):
        flavour(tls=True)


async def test_the_nearest_topic_is_one_that_the_cluster_shows(both: tuple[Connect, RealCluster]) -> None:
    connect, cluster = both
    await cluster.create("orders")
    async with connect(addresses(cluster)) as client:
        for call in (client.describe_topic, client.delete_topic, client.end_offsets):
            with pytest.raises(UnknownTopic, match="topic oders does not exist; did you mean orders\\?"):
                await call("oders")
        with pytest.raises(UnknownTopic) as unknown:
            await client.describe_topic("payments")
        assert str(unknown.value) == "topic payments does not exist"


def test_names_that_look_alike() -> None:
    names = ["orders", "Payments", "orders.v2", *(f"t{number}" for number in range(10_000))]
    assert most_similar("ORDERS", names) == "orders"
    assert most_similar("order", names) == "orders"
    assert most_similar("payment", names) == "Payments"
    assert most_similar("zebra", names) is None
    assert most_similar("zebra", []) is None


def test_the_root_of_all_errors_shows_a_bug_in_full() -> None:
    error = errors.QuorumlogError("the producer failed")
    error.__cause__ = ZeroDivisionError("a bug")
    error.hide_cause()
    assert isinstance(error.__cause__, ZeroDivisionError)
