"""Clients of Kafka transactions that run on any event loop, so that chaos and the simulation share them.

The producer is a correct client on a bad network. It loses responses, and it delays requests of keys 0, 24,
25, 26 and 28: it retries one on a new connection, and the original arrives during a later transaction, on the
old connection or on one to a node that has since become the leader.
"""

from __future__ import annotations

import asyncio
import itertools
import math
from collections import Counter
from contextlib import closing, suppress

from kio.schema.errors import ErrorCode
from kio.serial import entity_reader

from quorumlog.client import OffsetOutOfRange, QuorumlogError
from tests.explore.chaos.history import CommittedRead, Outcome, Transaction
from tests.explore.chaos.transaction_checker import COMPACTED, PLACES, TOPICS
from tests.support.kafka import wire
from tests.support.kafka.transactional import TRANSACTIONAL

_REQUEST_S = 2.0
_BACKOFF_S = 0.05
_DELAYED_MAX = 8
_KEYS = 12
# The share of requests that are delayed, or whose response is lost.
_DELAYED = {
    "Produce": 0.06,
    "AddPartitionsToTxn": 0.08,
    "AddOffsetsToTxn": 0.1,
    "TxnOffsetCommit": 0.3,
    "EndTxn": 0.25,
}
_FENCED = {"producer_fenced", "invalid_producer_epoch"}
# librdkafka reports any other error of EndTxn as a failed commit, even if the code is retriable.
_END_RETRIED = {"not_coordinator", "coordinator_not_available", "coordinator_load_in_progress"}
_UNREACHABLE = OSError, EOFError  # the first includes timeouts


class Fatal(Exception):
    """A response with an error that a client does not retry."""

    def __init__(self, api, errors, *, is_retry):
        super().__init__(f"{api} failed with {', '.join(sorted(errors))}")
        self.is_fenced = errors <= _FENCED
        self.is_retry = is_retry


class Connection:
    """One request at a time."""

    def __init__(self, node, reader, writer):
        self.node, self._reader, self._writer = node, reader, writer

    def send(self, api, version, fields):
        self._writer.write(wire.framed(wire.header(api, version) + wire.body(api, version, **fields)))

    async def call(self, api, version, fields):
        self.send(api, version, fields)
        async with asyncio.timeout(_REQUEST_S):
            frame = await self._reader.readexactly(int.from_bytes(await self._reader.readexactly(4)))
        kind = wire.message_class(api, version, "Response")
        return entity_reader(kind)(frame, entity_reader(kind.__header_schema__)(frame, 0)[1])[0]

    def close(self):
        self._writer.close()


class Clients:
    """The producers and readers of one run.

    `nodes()` returns node ids, and `dial(node)` asyncio's streams to its Kafka listener. `note` takes events.
    """

    def __init__(self, nodes, dial, dice, note):
        self.nodes, self.dice, self.note = nodes, dice, note
        self.counts = Counter()  # of what the producers did
        self._dial = dial

    async def connect(self, node):
        """Like every Kafka client, wait for ApiVersions first. So the node has accepted the connection."""
        async with asyncio.timeout(_REQUEST_S):
            connection = Connection(node, *await self._dial(node))
        try:
            await connection.call("ApiVersions", 0, {})
        except BaseException:
            connection.close()
            raise
        return connection

    async def produce(self, name, rate):
        """Run instances of a transactional id until cancelled. Some continue beside their successors."""
        numbers, started, tasks = itertools.count(), [], []
        try:
            while True:
                await (instance := _Instance(self, name, numbers, started)).start()
                tasks.append(asyncio.create_task(instance.run(rate)))
                await asyncio.wait(tasks[-1:], timeout=self.dice.expovariate(rate / 20))
                for task in filter(asyncio.Task.done, tasks):
                    task.result()
        finally:  # a TaskGroup would cancel them in an order that no seed repeats
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def follow_kafka(self, pause_s):
        """Read with read_committed from any node, and often reread older records."""
        positions = dict.fromkeys(PLACES, 0)
        while True:
            with suppress(*_UNREACHABLE), closing(await self.connect(self.dice.choice(self.nodes()))) as link:
                for place in self.dice.choices(PLACES, k=10):
                    offset = max(0, positions[place] - self.dice.choice((0, 0, 5, 100)))
                    positions[place] = max(positions[place], (await self._fetch(link, place, offset))[0])
                    await asyncio.sleep(pause_s)
            await asyncio.sleep(pause_s)

    async def _fetch(self, connection, place, offset, most_bytes=None):
        """Return the next offset to fetch, and the partition's end; infinity after an error."""
        fields = wire.fetching(place[0], {place[1]: offset}, most_bytes or self.dice.choice((1, 500, 20_000)))
        fields |= {"isolation_level": 1, "max_wait": 200, "min_bytes": 1}
        found = (await connection.call("Fetch", 12, fields)).responses[0].partitions[0]
        if found.error_code:
            return offset, math.inf
        batches = wire.batches_of(found)
        end = batches[-1].next_offset if batches else offset
        records = {
            r.offset: name_of(r.value) for each in batches if not each.is_control for r in each.records
        }
        if batches:
            self.note(CommittedRead(f"Kafka at {connection.node}", *place, offset, end, _now(), records))
        return end, found.high_watermark

    async def follow_natively(self, client, place):
        """The same with the native consumer."""
        position = 0
        while True:
            position = max(0, position - self.dice.choice((0, 5, 100)))
            options = {"from_node": self.dice.choice(self.nodes()), "consistency": "committed"}
            options["max_fetch_bytes"] = self.dice.choice((1_000, 1 << 20))
            try:
                async with (
                    asyncio.timeout(self.dice.uniform(1, 8)),
                    client.consumer(place[0], partitions=[place[1]], start=position, **options) as consumer,
                ):
                    async for batch in consumer.batches():
                        position = self._consumed(options["from_node"], place, position, batch)
            except OffsetOutOfRange as error:
                position = max(position, error.earliest)
            except (QuorumlogError, TimeoutError):
                pass
            await asyncio.sleep(0.3)

    def _consumed(self, node, place, start, batch):
        records = dict(zip(batch.offsets, map(name_of, batch.values), strict=True))
        self.note(CommittedRead(f"native at {node}", *place, start, max(records) + 1, _now(), records))
        return max(records) + 1

    async def audit(self, client, names, nodes):
        """Once the producers are gone: fetch their offsets, and read every replica through both protocols.

        It writes nothing, so it returns only if the last stable offset reaches the end by itself.
        """
        for name in names:
            with closing(session := _Session(self)):
                position = await session.position(name)
            self.note(Transaction(name, 2**62, position, commit_s=_now(), outcome=Outcome.OK))
        for node, place in itertools.product(nodes, PLACES):
            while True:
                with suppress(QuorumlogError, *_UNREACHABLE):
                    await self._read_all(client, node, place)
                    break
                await asyncio.sleep(0.2)

    async def _read_all(self, client, node, place):
        options = {"partitions": [place[1]], "from_node": node, "consistency": "linearizable"}
        start = (await client.beginning_offsets(place[0]))[place[1]]
        offset = start
        async with client.consumer(place[0], start=start, end="latest", **options) as consumer:
            async for batch in consumer.batches():
                offset = self._consumed(node, place, offset, batch)
        self.note(CommittedRead(f"native at {node}", *place, offset, math.inf, _now(), {}))
        offset, end = start, math.inf
        with closing(await self.connect(node)) as connection:
            while offset < end:
                offset, end = await self._fetch(connection, place, offset, 1 << 20)
                await asyncio.sleep(_BACKOFF_S if end == math.inf else 0)
                if end == math.inf:  # retention may have passed it, and the error has no log start offset
                    offset = max(offset, (await client.beginning_offsets(place[0]))[place[1]])
        self.note(CommittedRead(f"Kafka at {node}", *place, offset, math.inf, _now(), {}))


class _Session:
    """Sends each request to one node after the other, until the leader responds."""

    def __init__(self, clients):
        self._clients, self._dice = clients, clients.dice
        self._node = self._dice.choice(clients.nodes())
        self._connection = None
        self._delayed = []  # connections, each with the request that has yet to arrive on it
        self.problem = ""

    def close(self):
        for connection in filter(None, (self._connection, *(each for each, _ in self._delayed))):
            connection.close()

    async def call(self, api, version, retried=(), /, **fields):
        """Return a response without errors. Raises Fatal."""
        attempt = 0
        while True:
            with suppress(*_UNREACHABLE):
                response = await self._attempt(api, version, fields)
                if not (errors := wire.errors_of(response)):
                    return response
                if api == "Produce" and response.responses[0].partition_responses[0].base_offset != -1:
                    self.problem = f"a failed write has an offset: {response}"
                retriable = _END_RETRIED if api == "EndTxn" else {e for e in errors if ErrorCode[e].retriable}
                if not errors <= {*retriable, *retried}:
                    raise Fatal(api, errors, is_retry=attempt > 0)
                self._node = self._dice.choice(self._clients.nodes())
            if self._connection is not None:
                self._connection.close()
                self._connection = None
            await asyncio.sleep(_BACKOFF_S * min(attempt, 10))
            attempt += 1

    async def _attempt(self, *request):
        if self._connection is None:
            node, self._node = self._node, self._dice.choice(self._clients.nodes())
            self._connection, self._node = await self._clients.connect(node), node
        if request[0] not in _DELAYED:
            return await self._connection.call(*request)
        draw = self._dice.random()
        if draw < 0.03:  # the response is lost
            self._connection.send(*request)
            raise TimeoutError
        if draw < _DELAYED[request[0]]:
            self._delayed.append((self._connection, request))
            self._connection = None
            self._delayed.append(
                (await self._clients.connect(self._dice.choice(self._clients.nodes())), request)
            )
            while len(self._delayed) > _DELAYED_MAX:
                self._delayed.pop(self._dice.randrange(len(self._delayed)))[0].close()
            raise TimeoutError
        return await self._connection.call(*request)

    async def deliver_delayed(self, *apis, except_for=()):
        """Let some of these requests arrive, if they are on their way to the current leader."""
        for each in [each for each in self._delayed if each[0].node == self._node and each[1][0] in apis]:
            connection, request = each
            if request[2].get("topics") is not except_for and self._dice.random() < 0.6:
                self._delayed.remove(each)
                self._clients.counts[f"delayed-{request[0]}"] += 1
                with suppress(*_UNREACHABLE), closing(connection):
                    await connection.call(*request)

    async def position(self, group):
        """Return the group's committed offset, once no transaction may change it."""
        topics = [{"name": COMPACTED, "partition_indexes": [0]}]
        response = await self.call("OffsetFetch", 7, group_id=group, topics=topics, require_stable=True)
        return response.topics[0].partitions[0].committed_offset


class _Instance(_Session):
    """One epoch of a transactional id. A transaction's offset is its number, in the group of that name."""

    def __init__(self, clients, name, numbers, started):
        super().__init__(clients)
        self._name, self._numbers, self._started = name, numbers, started
        self._timeout_s = self._dice.choice((1, 3, 6))
        self._sequences = Counter()

    async def start(self):
        fields = {"transactional_id": self._name, "transaction_timeout": 1000 * self._timeout_s}
        try:  # until a rolling upgrade ends, the feature level is too low
            given = await self.call("InitProducerId", 4, ["transactional_id_authorization_failed"], **fields)
        except BaseException:
            self.close()
            raise
        self._producer = given.producer_id, given.producer_epoch
        self._ids = {"transactional_id": self._name}
        self._ids |= {"producer_id": given.producer_id, "producer_epoch": given.producer_epoch}
        self._started.append(self._producer)

    async def run(self, rate):
        with closing(self):
            while True:
                position = await self.position(self._name)
                transaction = Transaction(self._name, next(self._numbers), position)
                try:
                    await self._transact(transaction)
                except Fatal as error:
                    if not (error.is_fenced and error.is_retry):  # else an earlier attempt may have committed
                        transaction.outcome = Outcome.FAIL
                    self.problem = self.problem if error.is_fenced else str(error)
                    self._clients.counts["fenced"] += 1
                    return
                finally:
                    transaction.problem = self.problem
                    self._clients.note(transaction)
                await asyncio.sleep(self._dice.expovariate(rate))

    async def _transact(self, transaction):
        dice = self._dice
        commits = dice.random() < 0.6
        is_large = not commits and dice.random() < 0.15
        await self.deliver_delayed("Produce", "AddPartitionsToTxn", "AddOffsetsToTxn")
        for place in dice.sample(PLACES, dice.randint(1, len(PLACES))):
            fields = self._ids | {"topics": [{"name": place[0], "partitions": [place[1]]}]}
            await self.call("AddPartitionsToTxn", 3, **{f"v3_and_below_{k}": v for k, v in fields.items()})
            await self.deliver_delayed("Produce")
            for _ in range(6 if is_large else dice.randint(1, 2)):
                await self._produce(transaction, place, 2_000 if is_large else 0)
            await self.deliver_delayed("EndTxn")
        if dice.random() < 0.7:
            transaction.has_offset = True
            offsets = [{"partition_index": 0, "committed_offset": transaction.number}]
            topics = [{"name": COMPACTED, "partitions": offsets}]
            await self.call("AddOffsetsToTxn", 3, group_id=self._name, **self._ids)
            await self.call("TxnOffsetCommit", 3, group_id=self._name, topics=topics, **self._ids)
            await self.deliver_delayed("TxnOffsetCommit", except_for=topics)
        if dice.random() < 0.05:  # it races with the timeout
            await asyncio.sleep(self._timeout_s + dice.uniform(-0.5, 1))
        if commits and self._started[-1] == self._producer:
            transaction.commit_s, transaction.outcome = _now(), Outcome.INFO
        await self.call("EndTxn", 3, committed=commits, **self._ids)
        transaction.outcome = Outcome.OK if commits else Outcome.FAIL
        self._clients.counts["committed" if commits else "aborted"] += 1

    async def _produce(self, transaction, place, padding):
        records = [
            new_record(transaction, place, self._dice, padding) for _ in range(self._dice.randint(1, 3))
        ]
        made = wire.batch(
            *(wire.Record(value, key) for key, value in records),
            producer=(*self._producer, self._sequences[place]),
            attributes=TRANSACTIONAL,
        )
        fields = wire.production(place[0], made, place[1]) | {"transactional_id": self._name}
        first = (await self.call("Produce", 9, **fields)).responses[0].partition_responses[0].base_offset
        self._sequences[place] += len(records)
        for offset, (_, value) in enumerate(records, first):
            acknowledge(transaction, value, offset)


def new_record(transaction, place, dice, padding=0):
    """Add a record to a transaction's history. Return its key and value."""
    name, key = f"{transaction.name}.{len(transaction.records)}", str(dice.randrange(_KEYS))
    transaction.records[name] = [*place, -1, key]
    return key.encode(), name.encode() + b" " * padding


def acknowledge(transaction, value, offset):
    transaction.records[name_of(value)][2] = offset


async def create_topics(client):
    """Create the topics, once the cluster serves and its feature level allows their settings."""
    compacting = {"cleanup": "compact", "max_compaction_lag": "1s"}
    for name, count in TOPICS.items():
        while True:
            with suppress(QuorumlogError):
                await client.ensure_topic(name, count, **compacting if name == COMPACTED else {})
                break
            await asyncio.sleep(0.5)


def name_of(value):
    return bytes(value).decode().rstrip()


def _now():
    return asyncio.get_running_loop().time()


def over_tcp(addresses, dice, note):
    """Return Clients for real nodes. `addresses` are those of their Kafka listeners, by node id."""

    def dial(node):
        host, _, port = addresses[node].rpartition(":")
        return asyncio.open_connection(host, int(port))

    return Clients(lambda: sorted(addresses), dial, dice, note)
