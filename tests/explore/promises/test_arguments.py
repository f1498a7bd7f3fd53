"""Any value for any argument of any public method, in both flavours: the call ends, and the rest goes on."""

from __future__ import annotations

import inspect
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import quorumlog
from quorumlog.client import (
    AsyncClient,
    AsyncConsumer,
    AsyncProducer,
    ProducerRecord,
    QuorumlogError,
)
from tests.explore.promises.odd_values import odd
from tests.explore.promises.rounds import PromiseBroken, ended, reported, rounds
from tests.support.client.clusters import RealCluster, addresses
from tests.support.flavours import Connect

Both = tuple[Connect, RealCluster]


class Frame:
    """A table that imports pyarrow only when it is read."""

    def __arrow_c_stream__(self, requested_schema=None):
        import pyarrow

        return pyarrow.table({"id": [1, 2]}).__arrow_c_stream__(requested_schema)


QUICK = {"connect_timeout_ms": 5_000, "request_timeout_ms": 1000, "attempt_timeout_ms": 300}
PLACE = ("one", 0)
USUAL: dict[str, Any] = {
    "key_id": "none",
    "rewrite": False,
    "topic": "one",
    "name": "another",
    "partitions": 1,
    "partition": 0,
    "consistency": "session",
    "moment": 0,
    "value": b"v",
    "key": b"k",
    "position": None,
    "headers": None,
    "timestamp_ms": 5,
    "on_delivery": None,
    "accepted": None,
    "values": [b"v"],
    "records": [ProducerRecord(b"v")],
    "timeout_ms": 50,
    "max_records": 10,
    "offset": 0,
    "count": 10,
    "from_node": None,
    "after": None,
    "force": False,
    "dry_run": False,
    "waiting_jobs": None,
    "topic_id": None,
    "strict": False,
    "tombstone": None,
    "abandon_objects": False,
    "places": None,
    "times": {PLACE: 0},
    "node": "n1",
    "local": True,
    "service": "",
    "policy": "always",
    "bytes_per_second": 0,
    "through_index": 0,
    "node_id": "n9",
    "peer_address": "127.0.0.1:1",
    "target": "n1",
    "level": 0,
    "expected_end": None,
    "compression_type": None,
    "partitioner": None,
    "key_serializer": None,
    "value_serializer": None,
    "delivery_timeout_ms": 1000,
    "mark": 1,
    "group": "billing",
    "offsets": {PLACE: 0},
    "topics": None,
    "to": "earliest",
    "start": "latest",
    "assignor": "sticky",
    "expires_after_ms": 1_000,
    "stall_ms": 1_000,
    "max_attempts": 3,
    "dead_letters": "",
    "handler_timeout_ms": 1_000,
    "max_in_flight": 10,
    "max_per_second": 0,
    "max_age_ms": 0,
    "weights": {"one": 2},
    "for_ms": 10,
    "clients": "nobody",
    "produce_bytes_per_s": 1_000,
    "consume_bytes_per_s": 0,
    "requests_per_s": 0,
    "max_groups": 1,
    "max_members": 0,
    "reason": "why",
    "which": "ready",
    "retention": "1h",
    "retention_ms": 3_600_000,
    "retention_bytes": 1 << 30,
    "retention_records": 1_000_000,
    "cleanup": "compact",
    "min_compaction_lag": "1m",
    "max_compaction_lag": "1d",
    "delete_retention": "1h",
    "expires_after": "1h",
    "max_record_bytes": 1_000_000,
    "local_retention": None,
    "local_retention_bytes": None,
    "role": "consume",
    "roles": ["consume"],
    "client": "",
    "grant_id": 1,
    "password": "correct horse battery",
    "producers": (),
    "producer": "",
    "groups": (),
    "last": False,
    "accept_loss": False,
    "emptied": False,
    "before": "earliest",
    "config": None,
    "frame": Frame(),
    "timestamp": None,
    "merged": False,
    "end": "latest",
    "since": None,
    "until": None,
    "schema": None,
    "infer_rows": 10,
    "on_error": "raise",
    "tombstones": False,
    "binary": "refuse",
    "if_unchanged": False,
    "reverse": False,
    "cursor": None,
}
USUAL_BY_METHOD = {"scan": {"values": "json", "partitions": [0], "start": "earliest", "headers": False}}
# What ends the client that the others need, or takes its cluster apart.
LEFT_OUT = {
    "close",
    "connect",
    "start",
    "transfer_leadership",
    "batches",
    "producer",
    "consumer",
    "processor",
    "process",
    "queue",
    "table",
    "delete_topic",
}
# What a mistake may raise, and what the odd values raise themselves.
EXPECTED = (QuorumlogError, TypeError, ValueError, OverflowError, RuntimeError, MemoryError)


@pytest.fixture(autouse=True)
def _pyarrow_is_loaded(request):
    """Importing it, and with it pandas, must not count against a call's deadline."""
    if request.node.get_closest_marker("slow"):
        Frame().__arrow_c_stream__()


def methods(kind: type) -> list[str]:
    """Return the names of the public methods of a class."""
    found = inspect.getmembers(kind, inspect.isfunction)
    return [name for name, _ in found if not name.startswith("_") and name not in LEFT_OUT]


@pytest.mark.parametrize("kind", [AsyncClient, AsyncProducer, AsyncConsumer])
def test_the_table_has_a_usual_value_for_every_argument(kind: type) -> None:
    arguments = {each for name in methods(kind) for each in inspect.signature(getattr(kind, name)).parameters}
    assert arguments - set(USUAL) == {"self"}


def odd_call(kind: type, name: str, dice: random.Random) -> tuple[list[Any], dict[str, Any]]:
    """Return the arguments of a call, with one or two odd ones."""
    parameters = list(inspect.signature(getattr(kind, name)).parameters.values())[1:]
    chosen = {each.name for each in dice.sample(parameters, min(len(parameters), dice.choice((1, 1, 2))))}
    positional: list[Any] = []
    named: dict[str, Any] = {}
    usual = USUAL | USUAL_BY_METHOD.get(name, {})
    for each in parameters:
        value = odd(dice) if each.name in chosen else usual[each.name]
        if each.kind is inspect.Parameter.VAR_POSITIONAL:
            positional += [value] if each.name in chosen else value
        elif each.kind is inspect.Parameter.KEYWORD_ONLY:
            named[each.name] = value
        else:
            positional.append(value)
    return positional, named


def shown(name: str, *given: object) -> str:
    """Return a description of a call, whatever its arguments are."""
    texts = []
    for each in given:
        try:
            texts.append(repr(each)[:60])
        except Exception:  # noqa: BLE001 - a value that cannot be shown is among them
            texts.append(type(each).__name__)
    return f"{name}({', '.join(texts)})"


async def checked(what: str, make: Callable[[], Any], expected: tuple[type[Exception], ...] = ()) -> Any:
    """Return what a call gives or raises; it ends, with an `expected` error if any are given."""

    async def call() -> Any:
        made = make()
        return await made if inspect.iscoroutine(made) else made

    outcome = await ended(what, call())
    if expected and isinstance(outcome, Exception) and not isinstance(outcome, expected):
        raise PromiseBroken(f"{what}: {outcome!r}") from outcome
    return outcome


@pytest.mark.slow
async def test_any_argument_of_the_producers_methods(both: Both) -> None:
    connect, cluster = both
    for seed, dice in rounds(10):
        with reported(seed):
            async with connect(addresses(cluster), **QUICK) as client:
                await check_producer(client, dice)


async def check_producer(client: Any, dice: random.Random) -> None:
    producer = client.producer(delivery_timeout_ms=2000)
    good = [await producer.submit("one", b"before")]
    for _ in range(5):
        name = dice.choice(methods(AsyncProducer))
        positional, named = odd_call(AsyncProducer, name, dice)
        what = shown(f"producer.{name}", *positional, *named.items())
        outcome = await checked(what, lambda: getattr(producer, name)(*positional, **named), EXPECTED)  # noqa: B023
        for delivery in outcome if isinstance(outcome, list) else [outcome]:
            if hasattr(delivery, "done"):
                await checked(f"the delivery of {what}", lambda: waited(delivery))  # noqa: B023
    good.append(await producer.submit("one", b"after"))
    for delivery in good:
        outcome = await ended("a good delivery", waited(delivery))
        assert not isinstance(outcome, Exception), outcome
    await ended("closing", producer.close())


async def waited(delivery: Any) -> Any:
    return await delivery


@pytest.mark.slow
async def test_any_argument_of_the_clients_methods(both: Both) -> None:
    connect, cluster = both
    for seed, dice in rounds(10):
        with reported(seed):
            async with connect(addresses(cluster), **QUICK) as client:
                await check_client(client, dice)


async def check_client(client: Any, dice: random.Random) -> None:
    for _ in range(5):
        name = dice.choice(methods(AsyncClient))
        positional, named = odd_call(AsyncClient, name, dice)
        what = shown(f"client.{name}", *positional, *named.items())
        await checked(what, lambda: getattr(client, name)(*positional, **named))  # noqa: B023
    await client.describe_topic("one")


@pytest.mark.slow
async def test_any_argument_of_an_embedded_logs_methods(tmp_path: Path) -> None:
    for seed, dice in rounds(3):
        with reported(seed):
            async with quorumlog.open_async(tmp_path / str(seed)) as log:
                await log.create_topic("one")
                await check_producer(log, dice)
                await check_client(log, dice)


def odd_options(maker: str, dice: random.Random) -> dict[str, Any]:
    """Return one or two odd options for a producer, a consumer or a client."""
    made = AsyncClient.__init__ if maker == "client" else getattr(AsyncClient, maker)
    names = [
        each.name
        for each in inspect.signature(made).parameters.values()
        if each.kind is inspect.Parameter.KEYWORD_ONLY
    ]
    return {name: odd(dice) for name in dice.sample(names, dice.choice((1, 1, 2)))}


@pytest.mark.slow
async def test_any_option_of_a_producer(both: Both) -> None:
    connect, cluster = both
    for seed, dice in rounds(10):
        with reported(seed):
            async with connect(addresses(cluster), **QUICK) as client:
                options = {"delivery_timeout_ms": 1000, **odd_options("producer", dice)}
                if options["delivery_timeout_ms"] in (2**31 - 1,):  # it would be waited for
                    continue
                what = shown("client.producer", *options.items())
                producer = await checked(what, lambda: client.producer(**options))  # noqa: B023
                if not isinstance(producer, Exception):
                    await checked(f"{what}.send", lambda: producer.send("one", b"v"))  # noqa: B023
                    await checked(f"{what}.close", producer.close)


@pytest.mark.slow
async def test_any_option_of_a_consumer(both: Both) -> None:
    connect, cluster = both
    async with connect(addresses(cluster), **QUICK) as client, client.producer() as producer:
        await producer.send_many("one", [b"%d" % number for number in range(10)])
    for seed, dice in rounds(10):
        with reported(seed):
            await check_consumer(connect, cluster, dice)


async def check_consumer(connect: Connect, cluster: RealCluster, dice: random.Random) -> None:
    async with connect(addresses(cluster), **QUICK) as client:
        options = {"end": "latest", **odd_options("consumer", dice)}
        what = shown("client.consumer", *options.items())
        consumer = await checked(what, lambda: client.consumer("one", **options))
        if isinstance(consumer, Exception):
            return
        if options["end"] == "latest":  # others may mean: follow
            await checked(f"{what}: reading to the end", lambda: read_all(consumer))
        name = dice.choice(methods(AsyncConsumer))
        positional, named = odd_call(AsyncConsumer, name, dice)
        if name == "getone" or (name == "getbatch" and positional == [None]):  # they wait for a record
            return
        await checked(
            shown(f"{what}.{name}", *positional), lambda: getattr(consumer, name)(*positional, **named)
        )
        await checked(f"{what}.close", consumer.close)


async def read_all(consumer: Any) -> list[Any]:
    return [record async for record in consumer]


@pytest.mark.slow
async def test_any_option_of_a_client(both: Both) -> None:
    connect, cluster = both
    for seed, dice in rounds(10):
        with reported(seed):
            options = {**QUICK, "bootstrap_servers": addresses(cluster), **odd_options("client", dice)}
            what = shown("Client", *options.items())
            client = await checked(what, lambda: connect(**options))  # noqa: B023
            if isinstance(client, Exception):
                continue
            await checked(f"{what}.connect", client.connect)
            await checked(f"{what}.close", client.close)


@pytest.mark.slow
@pytest.mark.parametrize(
    "servers", [9650, None, b"localhost", [], [9650], "", ",", "a b", "\ud800:1", {"a": 1}]
)
async def test_servers_of_any_kind(both: Both, servers: Any) -> None:
    connect, _ = both
    client = await checked(shown("Client", servers), lambda: connect(servers, **QUICK))
    if not isinstance(client, Exception):
        await checked("connect", client.connect)
        await checked("close", client.close)


UNSENDABLE: dict[str, dict[str, Any]] = {
    "start=2**63": {"start": 2**63},
    "start=2**64": {"start": 2**64},
    "max_fetch_bytes=2**32": {"max_fetch_bytes": 2**32},
    "after=b'bad'": {"after": b"bad"},
}


@pytest.mark.parametrize("option", UNSENDABLE.values(), ids=UNSENDABLE)
async def test_a_reader_with_a_number_that_the_wire_cannot_carry_is_not_silent(
    both: Both, option: dict[str, Any]
) -> None:
    connect, cluster = both
    async with connect(addresses(cluster), **QUICK) as client:
        consumer = await checked("consumer", lambda: client.consumer("one", **option))
        if not isinstance(consumer, Exception):
            assert isinstance(await ended("reading", consumer.getone(), 5), Exception)
