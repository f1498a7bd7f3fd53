"""More writes than the cluster can serve: plain gRPC callers with short deadlines, and bulk producers.

    python -m tests.explore.chaos.overload SEED ADDRESS...

It prints a line once the load runs, and stops when its stdin is closed. Then it reads its topic from every
node, and fails unless each acknowledged record is at its offset, no refused one is stored, and none twice.
"""

import asyncio
import itertools
import random
import subprocess
import sys
from collections import Counter
from contextlib import contextmanager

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
REFUSALS = (
    Reason.BUSY,
    Reason.NO_LEADER,
    Reason.NOT_LEADER,
    Reason.DROPPED,
)  # they promise that nothing is stored
PATIENCE_S = 90 * UNIT_S


@contextmanager
def overloading(servers, seed, say):
    """Overload the cluster during the block, and check the outcomes afterwards."""
    command = [sys.executable, "-m", __name__, str(seed), *servers]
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
        self.is_stopping = False
        self._topic = topic
        self._dice = random.Random(seed)
        self._keys = (b"%d" % number for number in itertools.count())

    async def call(self, address):
        async with grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
            stub = RecordsStub(channel)
            await asyncio.gather(*(self._call(stub) for _ in range(CALLERS_PER_NODE)))

    async def _call(self, stub):
        while not self.is_stopping:
            key = next(self._keys)
            try:
                response = await stub.Produce(
                    write(self._topic, {"key": key}), timeout=self._dice.choice(TIMEOUTS_S) * UNIT_S
                )
            except grpc.aio.AioRpcError as error:
                reason = _reason_of(error)
                self.errors[reason] += 1
                if reason in REFUSALS:
                    self.refused.add(key)
                if error.code() is grpc.StatusCode.UNAVAILABLE:  # calls to a dead node would take all CPU
                    await asyncio.sleep(0.5)
            else:
                self.acknowledged[key] = response.positions[0].offset
                self.has_begun.set()

    async def produce(self, client):
        await self.has_begun.wait()
        async with client.producer() as producer:
            for key in itertools.islice(self._keys, BULK_RECORDS):
                if self.is_stopping:
                    return
                try:
                    self.acknowledged[key] = (await producer.send(self._topic, BULK_VALUE, key=key)).offset
                except QuorumlogError as error:
                    self.errors[type(error).__name__] += 1
                    if not error.outcome_unknown:
                        self.refused.add(key)


def _reason_of(error):
    details = error_details.unpack(error.trailing_metadata().get(error_details.DETAILS_KEY, b""))
    return details[1].reason if details else error.code().name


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


async def main(seed, *servers):
    topic = f"chaos-overload-{seed}"
    load = Overload(topic, seed)
    async with AsyncClient(list(servers)) as client:
        await client.ensure_topic(topic)
        async with asyncio.TaskGroup() as group:
            for address in servers:
                group.create_task(load.call(address))
            for _ in range(PRODUCERS):
                group.create_task(load.produce(client))
            await asyncio.wait_for(load.has_begun.wait(), PATIENCE_S)
            print(flush=True)
            await asyncio.to_thread(sys.stdin.read)
            load.is_stopping = True
        print(f"{len(load.acknowledged)} acknowledged, errors: {dict(load.errors)}")
        await asyncio.wait_for(_check(client, topic, load), PATIENCE_S)
        await client.delete_topic(topic)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
