"""A model of keys: writers race with each other, with faults, and with an operator.

Each round has a burst of plain writes, tombstones, conditional appends and reads of a few keys, and then one
event. key_ledger.py checks every result. The writers' client has short timeouts, which an outage exceeds.
"""

import asyncio
import time
from contextlib import suppress

from quorumlog.client import GuardFailed, InvalidRequest, QuorumlogError, Unavailable
from tests.explore.client.model import Model
from tests.explore.features.housekeeping import COMPACTED, LIMITS, Housekeeping, repeated
from tests.explore.features.key_ledger import UNCONDITIONAL, Ledger
from tests.explore.features.scene import scene_of

EVENTS = (
    *("trim", *LIMITS, "compaction", "redaction", "key redaction", "added partition"),
    *("copy", "restored topic", "restored cluster"),
)
WRITERS = ("plain", "tombstones", "compressed", "conditional", "transaction")
# A key with records in two partitions still gets a wrong order from these. test_keys.py expects that.
REORDERING = (*LIMITS, "compaction", "copy", "restored topic")
KEYS = b"ada", 8 * b"bob "  # a compressed batch does not show the second one
OTHER_KEY = b"other"
TOPIC = "t"
ROUNDS = 3
CALLS = 6  # of each writer in a round


class Run:
    def __init__(self, scene, random, reached, writers, events, disagree):
        self._scene, self._random, self._reached = scene, random, reached
        self._writers, self._events, self._disagree = writers, events, disagree
        self._ledger, self._partitions = Ledger(), random.choice([2, 3])
        self._is_compacted = False
        self._operator = self._housekeeping = None

    async def play(self, first):
        self._is_compacted = first == "compaction" or (first not in LIMITS and self._random.random() < 0.4)
        await self._connect()
        await self._housekeeping.begin()
        await self._housekeeping.create(TOPIC, self._partitions, **(COMPACTED if self._is_compacted else {}))
        later = [each for each in self._events if self._applies(each)]
        for event in first, *self._random.choices(later, k=ROUNDS - 1):
            self._reached[event] += 1
            if event.endswith("redaction") or event == "added partition":
                work = asyncio.gather(self._burst(), self._soon(event))
                await self._scene.beside_a_fault(work)
            else:
                await self._scene.beside_a_fault(self._burst())
                await self._check(TOPIC)
                is_fragile = event in ("copy", "restored topic", "restored cluster")
                await (self._do(event) if is_fragile else self._scene.beside_a_fault(self._do(event)))
            await self._check(TOPIC)
        self._ledger.check_conditions()
        await self._operator.close()

    def _applies(self, event):
        return event not in (LIMITS if self._is_compacted else ["compaction"])

    async def _connect(self):
        self._operator = self._scene.client()
        await self._operator.connect()
        self._housekeeping = Housekeeping(self._scene, self._operator)

    async def _check(self, topic):
        for key in KEYS:
            node_id, began_s = self._random.choice(self._scene.cluster.node_ids), time.monotonic()
            newest = await self._operator.read_last(topic, key, from_node=node_id)
            self._ledger.check_newest(key, newest, began_s)
            self._ledger.check_history(await self._operator.read_key(topic, key))

    # Writers.

    async def _burst(self):
        clients = [self._scene.client(request_timeout_ms=3_000, append_timeout_ms=4_000) for _ in range(2)]
        async with asyncio.TaskGroup() as tasks:
            for kind in (*self._writers, *self._writers, "reader"):
                tasks.create_task(self._repeat(self._random.choice(clients), kind))
            for _ in range(self._random.choice([0, 4, 4])):
                tasks.create_task(self._crowd())
        for each in clients:
            await each.close()

    async def _crowd(self):
        """Keep the leader busy with another key, so that writes wait and share their entries."""
        async with self._scene.client() as client:
            for _ in range(3 * CALLS):
                await client.append(TOPIC, b"", OTHER_KEY)

    async def _repeat(self, client, kind):
        for _ in range(CALLS):
            await asyncio.sleep(self._random.choice([0.01, 0.03, 0.06]) * self._random.random())
            with suppress(Unavailable):
                await self._call(client, kind, self._random.choice(KEYS))

    async def _call(self, client, kind, key):
        follows = UNCONDITIONAL
        if kind in ("conditional", "transaction", "reader"):
            from_node, began_s = self._random.choice([None, "follower", "leader"]), time.monotonic()
            newest = await client.read_last(TOPIC, key, from_node=from_node)
            follows = self._ledger.check_newest(key, newest, began_s)
            if kind == "reader":
                return
        write = self._ledger.begin(key, is_tombstone=kind == "tombstones", follows=follows)
        record = TOPIC, None if write.is_tombstone else 50 * b"value", key, [("id", b"%d" % write.number)]
        partition = self._random.randrange(self._partitions) if self._disagree else None
        try:
            if kind == "transaction":
                async with client.transaction(timeout_ms=4_000) as transaction:
                    transaction.send(*record, partition=partition, if_unchanged=newest)
            elif kind == "conditional":
                await client.append(*record, partition=partition, if_unchanged=newest)
            elif kind == "compressed":
                async with client.producer(compression_type="zstd", delivery_timeout_ms=4_000) as producer:
                    await producer.send(*record, partition=partition)
            else:
                await client.append(*record, partition=partition)
        except GuardFailed:
            self._ledger.check_failure(write)
            self._reached["failed condition"] += 1
        except QuorumlogError as error:
            write.is_refused = not error.outcome_unknown
            self._reached["timeout"] += 1
        else:
            write.ended_s = time.monotonic()
            self._reached[kind] += 1

    # Events.

    async def _soon(self, event):
        await asyncio.sleep(0.1 * self._random.random())
        await self._do(event)

    async def _do(self, event):
        if event in LIMITS or event == "compaction":
            for each in self._ledger.writes:
                if each.is_tombstone or event != "compaction":
                    each.deletable_s = min(each.deletable_s, time.monotonic())
            if event in LIMITS:
                await self._housekeeping.limit(TOPIC, event)
            else:
                await self._housekeeping.compact(TOPIC, OTHER_KEY)
        else:
            await getattr(self, "_" + event.replace(" ", "_"))()

    async def _delete_by_name(self, writes, deletion):
        for each in writes:
            each.named_s = min(each.named_s, time.monotonic())
        await deletion
        for each in writes:
            each.erased_s = min(each.erased_s, time.monotonic())

    async def _trim(self):
        async with self._operator.consumer(TOPIC, end="latest", consistency="linearizable") as consumer:
            records = [each async for each in consumer]
        if records:
            last = self._random.choice(records)
            own = (each for each in records if each.key in KEYS and each.partition == last.partition)
            trimmed = [each for each in own if each.offset <= last.offset]
            trim = repeated(self._operator.trim_topic, TOPIC, last.offset + 1, partition=last.partition)
            await self._delete_by_name(list(map(self._ledger.write_of, trimmed)), trim)

    async def _redaction(self):
        """Erase a key's newest record. In a compacted topic, that may erase its older ones too."""
        if (newest := await self._operator.read_last(TOPIC, key := self._random.choice(KEYS))) is not None:
            for each in self._ledger.of_key(key) if self._is_compacted else ():
                each.named_s = min(each.named_s, time.monotonic())
            redaction = repeated(self._operator.redact, TOPIC, newest.partition, newest.offset)
            await self._delete_by_name([self._ledger.write_of(newest)], redaction)

    async def _key_redaction(self):
        """The writes that overlap the call may be erased, or may remain."""
        key, began_s = self._random.choice(KEYS), time.monotonic()
        self._ledger.erasing[key] = began_s
        writes = self._ledger.of_key(key)
        for each in writes:
            each.named_s = min(each.named_s, began_s)
        earlier = [each for each in writes if each.ended_s < began_s]
        await self._delete_by_name(earlier, repeated(self._operator.redact_key, TOPIC, key, tombstone=False))
        del self._ledger.erasing[key]

    async def _added_partition(self):
        with suppress(InvalidRequest):  # a retry
            await repeated(self._operator.add_partitions, TOPIC, self._partitions + 1, force=True)
        self._partitions += 1

    async def _copy(self):
        await self._check(await self._housekeeping.copy(TOPIC))

    async def _restored_topic(self):
        await self._check(await self._housekeeping.restore_topic(TOPIC))

    async def _restored_cluster(self):
        await self._housekeeping.restore_cluster()
        await self._connect()


def play(random, reached, writers=None, events=None, disagree=False, first=None):
    """With `disagree`, each write chooses its partition at random."""
    first = first or random.choice(events or EVENTS)
    if events is None:  # leave out the combinations that test_keys.py expects to fail
        if first in REORDERING or (
            first != "added partition" and random.random() < 0.4
        ):  # each key stays in its partition
            writers, events = WRITERS, [each for each in EVENTS if each != "added partition"]
        else:
            writers, disagree = random.choice([WRITERS[:3], WRITERS[3:]]), random.random() < 0.5
            events = [each for each in EVENTS if each not in REORDERING]
    with scene_of(random) as scene:
        scene.cluster.run(Run(scene, random, reached, writers, events, disagree).play(first))


PATHS = dict.fromkeys((*EVENTS, *WRITERS, "failed condition", "timeout"))

MODEL = Model("keys", play, {}, PATHS, gate_runs=40, kind="features")
