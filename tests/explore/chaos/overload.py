"""More writes than the cluster can serve: plain gRPC callers with short deadlines, and bulk producers.

    python -m tests.explore.chaos.overload SEED quotas|no-quotas ADDRESS...

It prints a line once the load runs, and stops when its stdin is closed. Then it reads its topic from every
node, and fails unless each acknowledged record is at its offset, no refused one is stored, and none twice.

With quotas, it also sends requests of 1 to 3 MB to every node. Its summary counts the refusals of each
quota. All clients of a run have one address, so the others share these quotas.
"""

import asyncio
import itertools
import random
import subprocess
import sys
from collections import Counter
from contextlib import contextmanager, suppress

import grpc

from quorumlog.client import AsyncClient
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.proto import error_details
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2_grpc import RecordsStub
from tests.support.records import write
from tests.support.waiting import UNIT_S

CALLERS_PER_NODE = 200
TIMEOUTS_S = 0.02, 0.1, 0.5, 2.0
PRODUCERS = 8
BULK_VALUE = bytes(256 << 10)
BULK_RECORDS = 40  # of each producer: 80 MiB in all, which fits the small disk
LARGE_CALLERS_PER_NODE = 8  # together they send more than the 32 MiB that a small node has for requests
LARGE_VALUE = bytes(1_000_000)
LARGE_TIMEOUTS_S = 0.5, 2.0, 10.0
LARGE_PRODUCERS = 16  # their streams hold memory while they wait for the quota
BYTES_PER_S = 3_000_000  # the quota also keeps the large requests from filling the small disk
REQUESTS_PER_S = 50  # a node refuses only when this many calls wait
IN_DOUBT = Reason.OUTCOME_UNKNOWN, Reason.INTERNAL  # every other reason promises that nothing is stored
HEAD_START_S = 5 * UNIT_S
PATIENCE_S = 90 * UNIT_S


@contextmanager
def overloading(servers, seed, say, *, has_quotas):
    """Overload the cluster during the block, and check the outcomes afterwards."""
    command = [sys.executable, "-m", __name__, str(seed), "quotas" if has_quotas else "no-quotas", *servers]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout.readline(), "the overload did not begin"
            yield
            summary, _ = process.communicate(timeout=2 * PATIENCE_S)
        finally:
            process.kill()
    assert process.returncode == 0, f"the check of the overload failed: {summary}"
    say(f"overload: {summary.strip()}")


def violations(acknowledged, refused, stored):
    """Return the keys that break each promise. `acknowledged` has offsets by key, and `stored` all keys."""
    found = {
        "lost": [key for key, offset in acknowledged.items() if stored[offset : offset + 1] != [key]],
        "refused but stored": [key for key in stored if key in refused],
        "duplicated": [key for key, count in Counter(stored).items() if count > 1],
    }
    return {kind: keys[:10] for kind, keys in found.items() if keys}


class Overload:
    """The writers, and what they were told. Each record has a unique key."""

    def __init__(self, topic, seed):
        self.acknowledged = {}
        self.refused = set()
        self.errors = Counter()
        self.has_begun = asyncio.Event()
        self.has_hit_quota = {"bytes": asyncio.Event(), "requests": asyncio.Event()}
        self.is_stopping = False
        self._topic = topic
        self._dice = random.Random(seed)
        self._keys = (b"%d" % number for number in itertools.count())

    def start_flood(self, group, client, servers):
        for address in servers:
            group.create_task(self._call_from(CALLERS_PER_NODE, address, [b""], TIMEOUTS_S))
        for _ in range(PRODUCERS):
            group.create_task(self.produce(client, BULK_VALUE))

    def start_large(self, group, client, servers):
        values = [LARGE_VALUE] * 3
        for address in servers:
            group.create_task(self._call_from(LARGE_CALLERS_PER_NODE, address, values, LARGE_TIMEOUTS_S))
        for _ in range(LARGE_PRODUCERS):
            group.create_task(self.produce(client, LARGE_VALUE))

    async def exceed_quotas(self, group, client, servers):
        """Start both loads. Each can keep the other from reaching its quota, so one gets a head start."""
        loads = [("requests", self.start_flood), ("bytes", self.start_large)]
        (unit, start_first), (_, start_second) = self._dice.sample(loads, 2)
        start_first(group, client, servers)
        with suppress(TimeoutError):
            await asyncio.wait_for(self.has_hit_quota[unit].wait(), HEAD_START_S)
        start_second(group, client, servers)

    async def _call_from(self, caller_count, address, values, timeouts_s):
        # A node expects a write to be as large as the last on its connection, so each load has its own.
        options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
        async with grpc.aio.insecure_channel(address, options) as channel:
            stub = RecordsStub(channel)
            await asyncio.gather(*(self._call(stub, values, timeouts_s) for _ in range(caller_count)))

    async def _call(self, stub, values, timeouts_s):
        while not self.is_stopping:
            chosen = values[: self._dice.randint(1, len(values))]
            records = [{"key": next(self._keys), "value": value} for value in chosen]
            keys = [record["key"] for record in records]
            try:
                response = await stub.Produce(
                    write(self._topic, *records), timeout=self._dice.choice(timeouts_s) * UNIT_S
                )
            except grpc.aio.AioRpcError as error:
                self._note_error(keys, error)
                # Calls to a dead node would take all CPU, and so would large requests that are refused.
                if error.code() is grpc.StatusCode.UNAVAILABLE or any(values):
                    await asyncio.sleep(0.5)
            else:
                self.acknowledged.update(zip(keys, (each.offset for each in response.positions), strict=True))
                self.has_begun.set()

    def _note_error(self, keys, error):
        reason = _reason_of(error)
        if reason and reason not in IN_DOUBT:
            self.refused.update(keys)
        name = reason or error.code().name
        for unit, has_hit in self.has_hit_quota.items():
            if reason == Reason.BUSY and f"{unit} per second" in error.details():  # only the message tells
                name = f"quota of {unit}"
                has_hit.set()
        self.errors[name] += 1

    async def produce(self, client, value):
        await self.has_begun.wait()
        async with client.producer() as producer:
            for key in itertools.islice(self._keys, BULK_RECORDS):
                if self.is_stopping:
                    return
                try:
                    self.acknowledged[key] = (await producer.send(self._topic, value, key=key)).offset
                except QuorumlogError as error:
                    self.errors[type(error).__name__] += 1
                    if not error.outcome_unknown:
                        self.refused.add(key)


def _reason_of(error):
    """Return the reason that a node gave, or None for a bare gRPC status, which promises nothing."""
    details = error_details.unpack(error.trailing_metadata().get(error_details.DETAILS_KEY, b""))
    return details[1].reason if details else None


async def _check(client, topic, load):
    async with client.producer() as producer:
        last = await producer.send(topic, b"", key=b"last")
    for node in (await client.status()).nodes:
        stored = []
        async with client.consumer(topic, from_node=node.node_id) as consumer:
            async for record in consumer:
                if record.offset == last.offset:
                    break
                stored.append(record.key)
        found = violations(load.acknowledged, load.refused, stored)
        assert not found, f"{node.node_id}: {found}"


async def main(seed, mode, *servers):
    topic = f"chaos-overload-{seed}"
    load = Overload(topic, seed)
    async with AsyncClient(list(servers)) as client:
        await client.ensure_topic(topic)
        has_quotas = mode == "quotas"
        async with asyncio.TaskGroup() as group:
            if has_quotas:
                await client.set_quota("*", produce_bytes_per_s=BYTES_PER_S, requests_per_s=REQUESTS_PER_S)
                await load.exceed_quotas(group, client, servers)
            else:
                load.start_flood(group, client, servers)
            await asyncio.wait_for(load.has_begun.wait(), PATIENCE_S)
            print(flush=True)
            await asyncio.to_thread(sys.stdin.read)
            load.is_stopping = True
            if has_quotas:
                await client.set_quota("*")
        print(f"{len(load.acknowledged)} acknowledged, errors: {dict(load.errors)}")
        await asyncio.wait_for(_check(client, topic, load), PATIENCE_S)
        await client.delete_topic(topic)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
