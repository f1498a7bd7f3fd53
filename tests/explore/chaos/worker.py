"""A process of clients: they produce and read all the time, and record every call and its outcome.

    python -m tests.explore.chaos.worker  a line of JSON on stdin says what to do; the end of stdin ends it

They use the public client, or a plain stub to one node if a check needs the raw response (its applied index,
the requested consistency). After the end of stdin they send nothing new; open calls get `finish_s` to end,
and records without an outcome by then count as unknown.
"""

from __future__ import annotations

import asyncio
import contextlib
import faulthandler
import json
import os
import random
import sys
import threading
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, TextIO

import grpc.aio

from quorumlog.client import AsyncClient
from quorumlog.client.base.errors import ConnectionFailed, QuorumlogError
from quorumlog.proto import batch, service_pb2, service_pb2_grpc
from quorumlog.proto.partitioning import partition_of_key
from tests.explore.chaos import (
    compaction,
    kafka_clients,
    plain_grpc,
    shipper,
    teams,
    transaction_checker,
    transactional_clients,
)
from tests.explore.chaos.history import Event, Outcome, Place, Read, Write, runs_of, to_json, value_of
from tests.explore.chaos.incremental_clients import IncrementalGroup
from tests.support.tokens import raft_index_of, token_of

UNDER_WAY_MAX = 64  # records or batches of one producer
BURST_RECORDS = 6  # on average
READ_TIMEOUT_S = 5.0
_CHANNEL_OPTIONS = (
    ("grpc.max_receive_message_length", 20 * 1024 * 1024),
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.min_reconnect_backoff_ms", 50),
    ("grpc.max_reconnect_backoff_ms", 200),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
)


class Worker:
    """What the roles of one process share."""

    def __init__(self, config: dict[str, Any], notes: TextIO) -> None:
        self.servers: dict[str, str] = config["servers"]  # node id -> address for clients
        self.kafka_by_node: dict[str, str] = config["kafka"]
        self.kafka = list(self.kafka_by_node.values())
        self.places: list[Place] = [(topic, partition) for topic, partition in config["places"]]
        self.finish_s: float = config["finish_s"]
        self.directory = Path(config["history"]).parent
        self.dice = random.Random(config["seed"])
        self.stopping = asyncio.Event()
        self._notes = notes
        self._closed = False

    def note(self, event: Event) -> None:
        """Write an event down; whole lines reach the file at once."""
        if not self._closed:
            self._notes.write(to_json(event) + "\n")
            self._notes.flush()

    def close(self) -> None:
        self._closed = True

    async def pause(self, seconds: float) -> None:
        """Wait, but not longer than the run."""
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.stopping.wait(), seconds)

    @contextlib.asynccontextmanager
    async def client(self, route: str = "leader") -> Any:
        """A client; however long it takes until some node answers."""
        servers = list(self.servers.values())
        client = AsyncClient(servers, route=route, require_leader=False)  # type: ignore[arg-type]
        while not self.stopping.is_set():
            try:
                await client.connect()
                break
            except ConnectionFailed:
                await self.pause(0.2)
        try:
            yield client
        finally:
            await client.close()


# Writers.


async def produce(worker: Worker, role: dict[str, Any]) -> None:
    """Batches of up to `batch` records (0: single ones, which the client batches), `rate` a second.

    Single records come in bursts, and most have a key in place of a partition, so that the client mixes them.
    """
    name, size, padding = role["name"], role["batch"], role["padding"]
    number, keys, burst = 0, _keys_of(worker.places), 1 if size else BURST_RECORDS
    under_way = asyncio.Semaphore(UNDER_WAY_MAX)
    async with worker.client(role["route"]) as client:
        producer = client.producer(compression_type=role.get("compression"))
        waiting: set[asyncio.Task[None]] = set()
        while not worker.stopping.is_set():
            await under_way.acquire()
            topic, partition = worker.dice.choice(worker.places)
            count = worker.dice.randint(1, size) if size else 1
            values = [value_of(name, number + at, padding) for at in range(count)]
            invoked_s = time.monotonic()
            if size:
                submitted = producer.submit_many(topic, values, partition)
            elif worker.dice.random() < 0.8:
                submitted = _one(producer.submit(topic, values[0], keys[topic, partition]))
            else:
                submitted = _one(producer.submit(topic, values[0], partition=partition))
            write = Write(name, topic, partition, number, count, invoked_s, 0.0, Outcome.INFO)
            task = asyncio.create_task(_outcome(worker, write, submitted, under_way))
            waiting.add(task)
            task.add_done_callback(waiting.discard)
            number += count
            if worker.dice.random() < 1 / burst:
                await worker.pause(worker.dice.expovariate(role["rate"] / burst))
        if waiting:
            await asyncio.wait(waiting, timeout=worker.finish_s)
        for task in waiting:
            task.cancel()
        await asyncio.gather(*waiting, return_exceptions=True)
        with contextlib.suppress(QuorumlogError, TimeoutError):
            await asyncio.wait_for(producer.close(), 1.0)


def _keys_of(places: Sequence[Place]) -> dict[Place, bytes]:
    """Return a key for each partition."""
    keys: dict[Place, bytes] = {}
    for topic, count in Counter(topic for topic, _ in places).items():
        for key in (b"%d" % number for number in range(30 * count)):
            keys.setdefault((topic, partition_of_key(key, count)), key)
    return keys


async def _one(submitted: Awaitable[Any]) -> list[Any]:
    return [await submitted]


async def _outcome(
    worker: Worker, write: Write, submitted: Awaitable[Sequence[Any]], under_way: asyncio.Semaphore
) -> None:
    """Note what became of a write; the client may have split it into several batches."""
    first, left = write.first, write.count
    try:
        deliveries = await submitted
    except QuorumlogError as error:
        worker.note(_ended(write, first, left, Outcome.INFO, error))  # some may have got into the producer
        under_way.release()
        return
    try:
        for delivery in deliveries:
            count = delivery.count
            worker.note(await _delivered(write, first, delivery))
            first, left = first + count, left - count
    except asyncio.CancelledError:
        worker.note(_ended(write, first, left, Outcome.INFO, None))
        left = 0
        raise
    finally:
        under_way.release()
    assert left == 0, f"{left} of {write.count} records have no delivery"


async def _delivered(write: Write, first: int, delivery: Any) -> Write:
    try:
        done = await delivery
    except QuorumlogError as error:
        outcome = Outcome.INFO if error.outcome_unknown else Outcome.FAIL
        return _ended(write, first, delivery.count, outcome, error)
    return Write(
        write.producer,
        write.topic,
        write.partition,
        first,
        delivery.count,
        write.invoked_s,
        time.monotonic(),
        Outcome.OK,
        done.offset,
        raft_index_of(done.token),
        done.raft_term,
        done.duplicate,
    )


def _ended(write: Write, first: int, count: int, outcome: Outcome, error: Exception | None) -> Write:
    text = f"{type(error).__name__}: {error}"[:300] if error else "cancelled"
    return Write(
        write.producer,
        write.topic,
        write.partition,
        first,
        count,
        write.invoked_s,
        time.monotonic(),
        outcome,
        error=text,
    )


async def probe(worker: Worker, role: dict[str, Any]) -> None:
    """One record after the other, each awaited: its acknowledgements say when writes are possible."""
    topic, partition = worker.places[0]
    number = 0
    async with worker.client() as client, client.producer() as producer:
        while not worker.stopping.is_set():
            submitted = _one(producer.submit(topic, value_of(role["name"], number), partition=partition))
            write = Write(role["name"], topic, partition, number, 1, time.monotonic(), 0.0, Outcome.INFO)
            outcome = asyncio.create_task(_outcome(worker, write, submitted, asyncio.Semaphore(0)))
            stopped = asyncio.create_task(worker.stopping.wait())
            await asyncio.wait({outcome, stopped}, return_when=asyncio.FIRST_COMPLETED)
            if not outcome.done():
                await asyncio.wait({outcome}, timeout=worker.finish_s)
                outcome.cancel()
            stopped.cancel()
            await asyncio.gather(outcome, stopped, return_exceptions=True)
            if outcome.done() and not outcome.cancelled():
                outcome.result()
            number += 1
            await asyncio.sleep(role["interval_s"])


# Readers.


async def consume(worker: Worker, role: dict[str, Any]) -> None:
    """The client's consumer of one partition; `from`: a node id, "leader", or empty for any node."""
    topic, partition = worker.places[role["place"]]
    name, offset = role["name"], 0
    async with worker.client() as client:
        while not worker.stopping.is_set():
            if role.get("rereads"):  # each pass is a stream of its own
                name, offset = f"{role['name']}-{time.monotonic():.3f}", 0
            try:
                node = await _node(client, role["from"])
                consumer = client.consumer(
                    topic,
                    partitions=[partition],
                    start=offset,
                    from_node=worker.servers.get(node, node) or None,
                    consistency=role["consistency"],
                )
                async with consumer:
                    until_s = time.monotonic() + role["reopen_s"]
                    while time.monotonic() < until_s and not worker.stopping.is_set():
                        began_s = time.monotonic()
                        found = await consumer.getbatch(timeout_ms=200)
                        if found is None:
                            continue
                        runs = runs_of(
                            zip(found.offsets, [value or b"" for value in found.values], strict=True)
                        )
                        offset = runs[-1].offset + runs[-1].count
                        worker.note(
                            Read(name, node, topic, partition, began_s, time.monotonic(), runs, stream=name)
                        )
            except QuorumlogError as error:
                _complain(name, error)
                await worker.pause(0.3)


async def consume_topic(worker: Worker, role: dict[str, Any]) -> None:
    """One consumer of all partitions of a topic. Each pass replays it from the start, and then follows it."""
    topic = role["topic"]
    async with worker.client() as client:
        while not worker.stopping.is_set():
            name = f"{role['name']}-{time.monotonic():.3f}"
            try:
                async with client.consumer(topic) as consumer:
                    until_s = time.monotonic() + role["reopen_s"]
                    while time.monotonic() < until_s and not worker.stopping.is_set():
                        began_s, found = time.monotonic(), {}
                        for record in await consumer.getmany(200, max_records=2000):
                            found.setdefault(record.partition, []).append((record.offset, record.value))
                        for partition, records in found.items():
                            when = began_s, time.monotonic()
                            stream = f"{name}/{partition}"
                            worker.note(
                                Read(name, "", topic, partition, *when, runs_of(records), stream=stream)
                            )
                        await asyncio.sleep(0)  # a replay must not stop the other roles of this process
            except QuorumlogError as error:
                _complain(name, error)
                await worker.pause(0.3)


async def _node(client: AsyncClient, wanted: str) -> str:
    if wanted != "leader":
        return wanted
    status = await client.status(timeout_ms=500)
    return status.leader_id or ""


class Stubs:
    """A channel to each node."""

    def __init__(self, servers: dict[str, str]) -> None:
        self._channels = {
            node: grpc.aio.insecure_channel(address, options=_CHANNEL_OPTIONS)
            for node, address in servers.items()
        }

    async def __aenter__(self) -> Stubs:
        return self

    async def __aexit__(self, *error: object) -> None:
        for channel in self._channels.values():
            await channel.close()

    def log(self, node: str) -> Any:
        return service_pb2_grpc.LogStub(self._channels[node])  # type: ignore[no-untyped-call]


async def read(worker: Worker, role: dict[str, Any]) -> None:
    """Fetch around the end of a partition, from a node drawn each time.

    `consistency` session: its token is the highest index that it has seen or was promised, so that it must
    read its own writes and never go back, whatever node it asks. With `writes` it also writes.
    """
    name, consistency = role["name"], role["consistency"]
    token, number = 0, 0
    ends: dict[Place, int] = {}
    async with Stubs(worker.servers) as stubs, worker.client("any") as client, client.producer() as producer:
        while not worker.stopping.is_set():
            topic, partition = place = worker.dice.choice(worker.places)
            if role["writes"] and worker.dice.random() < 0.5:
                write = Write(name, topic, partition, number, 1, time.monotonic(), 0.0, Outcome.INFO)
                token = max(token, await _write_one(worker, producer, write))
                number += 1
            node = worker.dice.choice(sorted(worker.servers))
            asked = Read(name, node, topic, partition, time.monotonic(), 0.0, (), consistency, token)
            answer = await _fetch(worker, stubs.log(node), asked, max(0, ends.get(place, 0) - 5))
            if answer is not None:
                ends[place] = answer.high_watermark
                if consistency == "session":
                    token = max(token, answer.applied_index)
            await worker.pause(worker.dice.expovariate(role["rate"]))


async def _write_one(worker: Worker, producer: Any, write: Write) -> int:
    """Write one record; returns its raft index, or 0 when it was not acknowledged in time."""
    value = value_of(write.producer, write.first)
    try:
        delivery = await producer.submit(write.topic, value, partition=write.partition)
    except QuorumlogError as error:
        worker.note(_ended(write, write.first, 1, Outcome.FAIL, error))  # it never got into the producer
        return 0
    outcome = asyncio.create_task(_delivered(write, write.first, delivery))
    stopping = asyncio.create_task(worker.stopping.wait())
    await asyncio.wait({outcome, stopping}, return_when=asyncio.FIRST_COMPLETED)
    stopping.cancel()
    try:
        ended = await asyncio.wait_for(outcome, worker.finish_s)
    except TimeoutError:
        ended = _ended(write, write.first, 1, Outcome.INFO, None)
    worker.note(ended)
    return ended.raft_index


CONSISTENCIES = {
    "committed": service_pb2.CONSISTENCY_COMMITTED,
    "session": service_pb2.CONSISTENCY_SESSION,
    "linearizable": service_pb2.CONSISTENCY_LINEARIZABLE,
}


async def _fetch(worker: Worker, log: Any, asked: Read, offset: int) -> Read | None:
    """Ask one node; notes and returns the answer, or None when there was none."""
    request = service_pb2.FetchRequest(
        topic=asked.topic,
        partition=asked.partition,
        offset=offset,
        max_bytes=64 * 1024,
        consistency=CONSISTENCIES[asked.consistency],
        after=[token_of(asked.min_raft_index)],
    )
    try:
        answer = await log.Fetch(request, timeout=READ_TIMEOUT_S)
    except grpc.aio.AioRpcError as error:
        if error.code() not in _NOT_NOW:
            _complain(asked.reader, error)
        return None
    records = []
    for fetched in answer.batches:
        batch.check_batch(fetched.header, fetched.body)
        columns = batch.decode_batch(fetched.header, fetched.body)
        records += [
            (fetched.base_offset + delta, value or b"")
            for delta, value in zip(columns.offset_deltas, columns.values, strict=True)
        ]
    done = Read(
        asked.reader,
        asked.node,
        asked.topic,
        asked.partition,
        asked.invoked_s,
        time.monotonic(),
        runs_of(records),
        asked.consistency,
        asked.min_raft_index,
        raft_index_of(answer.token),
        answer.high_watermark,
    )
    worker.note(done)
    return done


# What a node answers that is down, busy, cut off, behind, or asked for an offset that it does not have yet.
_NOT_NOW = (
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.CANCELLED,
    grpc.StatusCode.RESOURCE_EXHAUSTED,
    grpc.StatusCode.OUT_OF_RANGE,
)


def _complain(name: str, error: Exception) -> None:
    print(f"{time.monotonic():.3f} {name}: {type(error).__name__}: {error}", file=sys.stderr, flush=True)


async def team(worker: Worker, role: dict[str, Any]) -> None:
    """A consumer of a team, which leaves now and then, and comes back: see teams.py."""
    async with worker.client("any") as client:
        while not worker.stopping.is_set():
            working = asyncio.ensure_future(teams.TEAMS[role["name"]](client, None, worker.dice))
            await worker.pause(worker.dice.uniform(2.0, 8.0))
            working.cancel()
            try:
                await working
            except QuorumlogError as error:
                _complain(role["name"], error)
            except asyncio.CancelledError:
                pass


async def tasks(worker: Worker, role: dict[str, Any]) -> None:
    """What the teams have to do."""
    async with worker.client() as client:
        with contextlib.suppress(QuorumlogError):
            await teams.send_tasks(client, role["rate"], worker.dice, worker.stopping.is_set)


async def keys(worker: Worker, role: dict[str, Any]) -> None:
    """Changes to the compacted topic: see compaction.py."""
    async with worker.client() as client:
        while not worker.stopping.is_set():
            try:
                await compaction.change_keys(client, worker.dice)
            except QuorumlogError as error:
                _complain("keys", error)
            await worker.pause(worker.dice.expovariate(role["rate"]))


async def table(worker: Worker, role: dict[str, Any]) -> None:
    """A table in a file, which is closed at times for longer than tombstones stay."""
    async with worker.client("any") as client:
        while not worker.stopping.is_set():
            try:
                async with client.table(compaction.COMPACTED, store=worker.directory / compaction.TABLE_FILE):
                    await worker.pause(worker.dice.uniform(2.0, 20.0))
            except QuorumlogError as error:
                _complain("table", error)
            await worker.pause(worker.dice.uniform(0.0, 30.0))


async def transactions(worker: Worker, role: dict[str, Any]) -> None:
    """A Kafka producer whose requests are delayed, and readers of both protocols."""
    clients = transactional_clients.over_tcp(worker.kafka_by_node, worker.dice, worker.note)
    async with worker.client("any") as client, asyncio.TaskGroup() as group:
        work = [clients.produce(role["name"], role["rate"]), clients.follow_kafka(0.1)]
        work += [clients.follow_natively(client, place) for place in transaction_checker.PLACES]
        running = [group.create_task(each) for each in work]
        await worker.stopping.wait()
        for task in running:
            task.cancel()


async def incremental(worker: Worker, role: dict[str, Any]) -> None:
    """Members of a group with Kafka's consumer protocol, which check each other."""
    clients = transactional_clients.over_tcp(worker.kafka_by_node, worker.dice, worker.note)
    group = IncrementalGroup(clients, worker.dice, safe_s=40)  # the default session timeout is 45 s
    async with worker.client("any") as client, asyncio.TaskGroup() as tasks:
        await group.create_topic(client)
        work = [group.work(each, awaits_assignment=True) for each in (None, None, "static")]
        running = [tasks.create_task(each) for each in work]
        await worker.stopping.wait()
        for task in running:
            task.cancel()
    print(f"incremental group: {dict(group.counts)}", file=sys.stderr, flush=True)
    assert not group.problems, group.problems
    assert group.counts["taken"], "no member of the incremental group has got a partition"


ROLES: dict[str, Callable[[Worker, dict[str, Any]], Awaitable[None]]] = {
    "produce": produce,
    "probe": probe,
    "consume": consume,
    "consume-topic": consume_topic,
    "read": read,
    "plain-grpc": plain_grpc.work,
    "ship": shipper.work,
    "team": team,
    "tasks": tasks,
    "keys": keys,
    "table": table,
    "kafka-produce": kafka_clients.in_thread(kafka_clients.produce),
    "kafka-member": kafka_clients.in_thread(kafka_clients.member),
    "kafka-transact": kafka_clients.in_thread(kafka_clients.transact),
    "kafka-read-committed": kafka_clients.in_thread(kafka_clients.read_committed),
    "transactions": transactions,
    "incremental": incremental,
}


async def main() -> None:
    """Do all roles until stdin ends."""
    config = json.loads(sys.stdin.readline())
    loop = asyncio.get_running_loop()
    with open(config["history"], "w", encoding="utf-8") as notes:  # noqa: ASYNC230 - once, before the work
        worker = Worker(config, notes)
        threading.Thread(target=_wait_for_the_end, args=(loop, worker), daemon=True).start()
        with contextlib.closing(worker):
            async with asyncio.TaskGroup() as roles:
                for role in config["roles"]:
                    roles.create_task(ROLES[role["role"]](worker, role))


def _wait_for_the_end(loop: asyncio.AbstractEventLoop, worker: Worker) -> None:
    sys.stdin.read()
    loop.call_soon_threadsafe(worker.stopping.set)
    time.sleep(worker.finish_s + 10)  # bounded, whatever the clients wait for
    for task in asyncio.all_tasks(loop):
        print(" > ".join(_awaits(task.get_coro())), file=sys.stderr)
    faulthandler.dump_traceback()  # the blocking roles run in threads
    print("the worker does not end: killed by itself", file=sys.stderr, flush=True)
    os._exit(3)


def _awaits(coroutine: Any) -> Iterator[str]:
    """Yield the calls in which a coroutine is waiting, outermost first."""
    while (frame := getattr(coroutine, "cr_frame", None)) is not None:
        yield f"{frame.f_code.co_qualname}:{frame.f_lineno}"
        coroutine = coroutine.cr_await


if __name__ == "__main__":
    asyncio.run(main())
