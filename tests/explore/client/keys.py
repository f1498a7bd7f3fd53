"""A model of keys: every read by key returns what a plain scan finds, in the order of the writes.

The real client, key index and cleaner run in an embedded log, in virtual time. Random steps write and delete
records, restart the node and corrupt its index, while readers of every kind read and follow keys. Most seeds
have colliding hashes and tiny index files. A situation counts as reached only when a read has met it.
"""

import asyncio
import shutil
import tempfile
from array import array
from contextlib import ExitStack, closing, suppress
from copy import deepcopy
from itertools import count
from pathlib import Path
from random import Random
from unittest.mock import patch

import pytest

import quorumlog
from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.restorer import restore
from quorumlog.backup.target import open_target
from quorumlog.client import GuardFailed, InvalidRequest, ProducerRecord
from quorumlog.node import assembly
from quorumlog.node.keys import file_store, hashing, topic_index, upkeep
from quorumlog.node.reading import remote_cache
from quorumlog.proto.token import raft_index_in
from quorumlog.raft.loop_guard import blocking_allowed
from quorumlog.storage.keys.key_file import KeyFile
from tests.explore.client import paths
from tests.explore.client.key_ledger import Ledger, Written
from tests.explore.client.key_readers import Follower, Pages, check_whole
from tests.explore.client.model import Model
from tests.explore.model.disk import KEYS as ENCRYPTION_KEYS
from tests.explore.model.disk import PLAIN
from tests.explore.model.kafka import add_partitions, end_transaction, send_as_kafka
from tests.explore.model.machine import MEMORY
from tests.explore.model.store import EVERYTHING, URL, Store
from tests.explore.model.world import World
from tests.support.keys import write_keys

KEYS = (b"ada", b"bob", b"cy", b"", b"\xff" * 300, *(b"%d" % each for each in range(3)))
UNKNOWN = b"nobody"
COMPACTED = {"cleanup": "compact", "max_compaction_lag": "1s"}
KINDS = {}, COMPACTED, {"local_retention_bytes": 1}
FILE_FAULTS = "corrupted file", "truncated file", "deleted file", "outdated files"
# By the name of its method: how often a step is drawn.
STEPS = {"write": 10, "write_singles": 3, "write_quickly": 1, "write_conditionally": 2}
STEPS |= {"write_kafka": 4, "end_transaction": 3, "check": 5, "add_reader": 3, "read": 6, "pass_time": 3}
STEPS |= {
    "seal": 3,
    "undo": 2,
    "trim": 1,
    "redact": 1.5,
    "redact_key": 1,
    "add_partition": 1,
    "recreate": 0.3,
}
STEPS |= {"back_up": 1.5, "change_secret": 1, "restart": 1, "crash": 2, "break_files": 3}
STEPS_PER_RUN = 40
APART_S = 0.002  # between writes: a backup knows the order across partitions only by the millisecond
KIB = 1024


class Run:
    def __init__(self, random, reached, root, store, kinds=KINDS, steps=tuple(STEPS)):
        self._kinds, self._steps = kinds, steps
        self._random, self._reached, self._root, self._store = random, reached, root, store
        self._ledgers, self._readers = {}, []
        self._transactions = {}  # by id: the records of an open Kafka transaction
        self._numbers = count()
        self._events = set()  # since the last read by key
        self._backup = self.log = None
        self._old_files = {}  # index files from before an undo, a restore, a new secret or a redaction
        self._data = root / "data"
        self._settings = {"log.segment_bytes": "64KiB", "log.segment_entries": random.choice([4, 20, 1000])}
        if random.random() < 0.3:
            self._settings["encryption.key_file"] = write_keys(root / "secrets", *ENCRYPTION_KEYS.values())

    async def play(self):
        await self._open()
        try:
            await self._begin()
            for name in self._random.choices(
                self._steps, [STEPS[each] for each in self._steps], k=STEPS_PER_RUN
            ):
                await getattr(self, f"_{name}")(self._random.choice(list(self._ledgers.values())))
                await self._scan()
            for ledger in self._ledgers.values():
                await self._read(ledger)
                await self._check(ledger, (*KEYS, UNKNOWN))
        finally:
            await self._close()

    async def _begin(self):
        await self.log.set_setting("tiering.bucket", URL)
        if self._random.random() < 0.7:
            await self.log.set_setting("log.replay_bytes", "1B")  # sealed segments move to the archive
        for name in "ab"[: self._random.randint(1, 2)]:
            await self._create(name)

    async def _create(self, name):
        partitions = self._random.choice([1, 2, 3])
        topic = await self.log.create_topic(name, partitions, **self._random.choice(self._kinds))
        self._ledgers[name] = Ledger(name, topic.topic_id, partitions)

    async def _open(self):
        self.log = quorumlog.open_async(self._data, settings=self._settings)
        with patch.object(assembly, "Network", object):  # only a node on a network may tier
            await self.log.connect()

    async def _close(self):
        for reader in self._readers:
            await reader.pause()
        await self.log.close()

    async def _scan(self):
        for ledger in self._ledgers.values():
            await ledger.scan(self.log)
            for each in ledger.written.values():
                if each.seen is None:
                    each.traits.add("withheld")

    # Reads

    async def _check(self, ledger, keys=()):
        keys = keys or self._random.sample((*KEYS, UNKNOWN), self._random.randint(1, 4))
        await check_whole(self.log, ledger, keys, Random(self._random.random()), self._reached)
        if any(map(ledger.of_key, keys)):
            self._reached.update(self._events)
            self._reached["encrypted"] += "encryption.key_file" in self._settings
            self._events = set()

    async def _add_reader(self, ledger):
        kind, key = self._random.choice([Pages, Follower]), self._random.choice(KEYS[:4])
        self._readers.append(kind(ledger, key, self._random, self._reached))
        await self._read(ledger)

    async def _read(self, ledger):
        for reader in [each for each in self._readers if each.ledger is ledger]:
            if not await reader.read(self.log):
                await self._drop([reader])

    async def _drop(self, readers):
        for reader in list(readers):
            await reader.pause()
            self._readers.remove(reader)

    # Writes

    def _records(self, ledger, *, placed):
        """A record that is `placed` names its partition, so that its key is in another one next time."""
        choice, partitions = self._random.choice, {}
        records, size = choice([(1, 10), (3, 10), (8, 10), (8, 10), (25, 300), (120, 5), (3, 14 * KIB)])
        for _ in range(records):
            value = b"%d " % next(self._numbers) + self._random.randbytes(size)
            key = choice([choice(KEYS[:3]), choice(KEYS), choice(KEYS), b"%d" % choice(range(99)), None])
            headers = choice([(), (), (("h", b"1"),)])
            partition = partitions.setdefault(key, choice(range(ledger.partitions)))
            yield ProducerRecord(choice([value] * 9 + [None]), key, headers, partition if placed else None)

    async def _note(self, ledger, records, places, *traits):
        """`places`: the Raft index, partition and offset of each record."""
        step, noted = next(self._numbers), []
        for record, place in zip(records, places, strict=True):
            noted.append(Written(record.key, record.value, *place[1:], (step, *place), {*traits}))
            if ledger.of_key(record.key) and ledger.of_key(record.key)[-1].partition != place[1]:
                noted[-1].traits.add("added partition" if record.partition is None else "explicit partition")
            ledger.written[place[1:]] = noted[-1]
        await self._scan()
        await asyncio.sleep(APART_S)
        return noted

    async def _send(self, ledger, records, codec=None):
        async with self.log.producer(compression_type=codec) as producer:
            sent = await producer.send_records(ledger.name, records)
        await self._note(ledger, records, map(_place_of, sent), "compressed" if codec else "native")

    async def _write(self, ledger):
        records = list(self._records(ledger, placed=self._random.random() < 0.3))
        await self._send(ledger, records, self._random.choice([None, None, "lz4", "zstd"]))

    async def _write_singles(self, ledger):
        """Write batches of one record, which the cleaner merges."""
        records = [each for _ in range(3) for each in self._records(ledger, placed=True)][:12]
        await self._send_singles(ledger, records, APART_S)

    async def _write_quickly(self, ledger):
        """Write a new key to several partitions in one millisecond, and read it while it is in the log."""
        key, numbers = b"quick %d" % next(self._numbers), self._random.choices(range(ledger.partitions), k=4)
        records = [ProducerRecord(b"", key, (), each) for each in numbers]
        await self._send_singles(ledger, records, 0)
        await self._send(ledger, records)
        await self._check(ledger, [key])

    async def _send_singles(self, ledger, records, pause_s):
        places = []
        async with self.log.producer() as producer:
            for record in records:
                places.append(_place_of(*await producer.send_records(ledger.name, [record])))
                await asyncio.sleep(pause_s)
        await self._note(ledger, records, places, "native")

    async def _write_kafka(self, ledger):
        records, name = list(self._records(ledger, placed=True)), self._random.choice(["", "", "x", "y"])
        if name:
            await add_partitions(self.log, name, ledger.name, {each.partition for each in records})
        is_gzipped = self._random.random() < 0.3
        stored = await send_as_kafka(self.log, ledger.name, records, 1000, name, is_gzipped=is_gzipped)
        places = [(index, x.partition, offset) for x, (offset, index) in zip(records, stored, strict=True)]
        traits = "compressed Kafka" if is_gzipped else "Kafka", *(["open"] if name else [])
        noted = await self._note(ledger, records, places, *traits)
        if name:
            self._transactions.setdefault(name, []).extend(noted)

    async def _end_transaction(self, _ledger):
        for name in sorted(self._transactions)[:1]:
            ending = self._random.choice(["commit", "abort"])
            await end_transaction(self.log, name, ending)
            for each in self._transactions.pop(name):
                each.traits = each.traits - {"open"} | {"committed" if ending == "commit" else "aborted"}

    async def _end_transactions(self):
        while self._transactions:
            await self._end_transaction(None)
        await self._scan()

    async def _write_conditionally(self, ledger):
        await self._end_transactions()
        key = self._random.choice(KEYS)
        record = ProducerRecord(b"%d" % next(self._numbers), key)
        newest, *older = [*await self.log.read_key(ledger.name, key, count=3, reverse=True), None]
        for stale in older:
            with pytest.raises(GuardFailed):
                await self.log.append(ledger.name, b"stale", key=key, if_unchanged=stale)
        written = await self.log.append(ledger.name, record.value, key=key, if_unchanged=newest)
        await self._note(ledger, [record], [_place_of(written)], "conditional")

    # What moves and deletes records

    async def _pass_time(self, _ledger):
        await asyncio.sleep(self._random.choice([1, 3]))  # the cleaner and the indexer look every second

    async def _seal(self, ledger):
        """Fill a segment, and let the cleaner compact, archive or upload it."""
        for _ in range(3):
            await self._send(ledger, [ProducerRecord(self._random.randbytes(40 * KIB), partition=0)])
        await asyncio.sleep(3)

    async def _undo(self, ledger):
        if not await self._is_compacted(ledger):
            return
        await self._seal(ledger)
        if self._random.random() < 0.5:  # the new index lacks the compacted records
            await self._close()
            for path in self._files():
                path.unlink()
            await self._open()
        await self._check(ledger)
        await self._pass_time(ledger)
        self._remember_files()
        with suppress(InvalidRequest):  # there is nothing to undo
            await self.log.undo_compaction(ledger.name)
            await self._check(ledger, KEYS)

    async def _trim(self, ledger):
        if present := _in_order(ledger.present):
            first = self._random.choice(present)
            await self.log.trim_topic(ledger.name, first.offset, partition=first.partition)
            for each in ledger.written.values():
                if each.partition == first.partition and each.offset < first.offset:
                    each.traits.add("trimmed")

    async def _redact(self, ledger):
        if present := _in_order(ledger.present):
            chosen = self._random.choice(present)
            with suppress(InvalidRequest):  # an open transaction may replace the record
                await self.log.redact(ledger.name, chosen.partition, chosen.offset)
                chosen.traits.add("redacted")

    async def _redact_key(self, ledger):
        await self._end_transactions()
        key = self._random.choice(KEYS)
        own = ledger.of_key(key, ledger.written.values())
        self._remember_files()
        erased = await self.log.redact_key(ledger.name, key, tombstone=False)
        if not any(each.traits & {"aborted", "compacted"} for each in own):
            present = ledger.of_key(key)
            is_compacted = await self._is_compacted(ledger)
            assert erased == len(present) or (is_compacted and erased), f"it has erased {erased} of {present}"
        for each in own:
            each.traits.add("redacted")

    async def _is_compacted(self, ledger):
        return (await self.log.describe_topic(ledger.name)).cleanup == "compact"

    async def _add_partition(self, ledger):
        ledger.partitions += 1
        await self.log.add_partitions(ledger.name, ledger.partitions, force=True)
        await self._send(ledger, [ProducerRecord(b"%d" % next(self._numbers), each) for each in KEYS])

    async def _recreate(self, ledger):
        await self._drop(each for each in self._readers if each.ledger is ledger)
        await self.log.delete_topic(ledger.name)
        await self._create(ledger.name)

    # What happens to the node

    async def _back_up(self, ledger):
        """Make a backup, or restore the last one. The restored log then reuses the later offsets."""
        await self._end_transactions()
        target = open_target(str(self._root / "backups"))
        if self._backup is None:
            maker = BackupMaker(ClusterReader(self.log), target=target, bytes_per_s=0, report=_ignore)
            self._backup = deepcopy(self._ledgers), await maker.make()
            return
        await self._drop(self._readers)
        await self._close()
        (self._ledgers, backup), self._backup = self._backup, None
        self._remember_files()
        with blocking_allowed():
            shutil.rmtree(self._data)
            restore(backup, target, self._data, "n1", backup.cluster, _ignore)
        await self._open()
        self._events.add("restore")
        await self._check(self._ledgers[ledger.name])

    async def _change_secret(self, _ledger):
        if "encryption.key_file" in self._settings:
            self._remember_files()
            await self.log.use_key(self._random.choice([*ENCRYPTION_KEYS, PLAIN]))
            self._events.add("new secret")

    async def _restart(self, _ledger):
        await self._close()
        await self._open()
        self._events.add("restart")

    async def _crash(self, ledger):
        """Restart from the disk as it is after one of the next changes to the index files."""
        world, copy = asyncio.get_running_loop(), self._root / f"data-{next(self._numbers)}"
        killed, listings = world.create_future(), [self._files()]
        changes = self._random.randint(1, 3)

        def look():
            if not killed.done() and (files := self._files()) != listings[-1]:
                listings.append(files)
                if len(listings) > changes:
                    shutil.copytree(self._data, copy)
                    self._store.failing = EVERYTHING  # what the node does from now on has no effect
                    killed.set_result(None)

        await self._write(ledger)
        with patch.object(world, "on_turn", look):
            reading = asyncio.create_task(self.log.read_last(ledger.name, UNKNOWN))
            await asyncio.wait([killed], timeout=1.5)
        reading.cancel()
        await asyncio.wait([reading])
        if killed.done():
            await self._close()
            self._data, self._store.failing = copy, ()
            await self._open()
            self._events.add("crash while indexing")
        await self._check(ledger)

    def _files(self):
        return sorted(self._data.glob(f"**/{file_store.DIRECTORY}/*"))

    def _remember_files(self):
        self._old_files = {each.relative_to(self._data): each.read_bytes() for each in self._files()}

    async def _break_files(self, ledger):
        await self._check(ledger)
        if not self._files():
            await self._pass_time(ledger)
        fault = self._random.choice(FILE_FAULTS)
        if fault == "outdated files" and not self._old_files:
            await self._redact_key(ledger)
            await self._pass_time(ledger)
        # A process that touches a truncated mapping is killed, as with the offset index.
        is_stopped = fault in ("truncated file", "outdated files") or self._random.random() < 0.5
        if is_stopped:
            await self._close()
        with blocking_allowed():
            self._break(fault)
        if is_stopped:
            await self._open()
        await self._check(ledger, KEYS)

    def _break(self, fault):
        files, random = self._files(), Random(self._random.random())
        if fault == "outdated files":  # a power failure can undo deletions
            for name, content in self._old_files.items():
                (self._data / name).parent.mkdir(exist_ok=True)
                (self._data / name).write_bytes(content)
                self._events.add(fault)
            return
        for path in random.sample(files, random.randint(min(1, len(files)), len(files))):
            self._events.add(fault)
            if fault == "deleted file":
                path.unlink()
            elif size := path.stat().st_size:
                with path.open("r+b") as file:
                    file.seek(random.randrange(size))
                    if fault == "truncated file":
                        file.truncate()
                    else:
                        length = min(random.choice([1, 4, 64]), size - file.tell())
                        file.write(random.choice([bytes, random.randbytes])(length))


def _place_of(sent):
    return raft_index_in(sent.token), sent.partition, sent.offset


def _in_order(records):
    return sorted(records, key=lambda each: each.order)


def _ignore(*_progress):
    pass


def _colliding(values, reached):
    """Return a `hashes_of` that has only so many values."""
    real, keys_by_hash = hashing.hashes_of, {}

    def hashes_of(keys, secret):
        keys = list(keys)
        hashes = array("I", (each % values * 0x1357_9BDF % 0xFFFF_FFFF for each in real(keys, secret)))
        for key, each in zip(keys, hashes, strict=True):
            reached["collision"] += keys_by_hash.setdefault((secret, each), key) != key
        return hashes

    return hashes_of


def play(random, reached, **choices):
    with tempfile.TemporaryDirectory(prefix="quorumlog-keys-", dir=MEMORY) as root, ExitStack() as stack:
        if values := random.choice([0, 1, 3, 3, 40]):
            stack.enter_context(patch.object(hashing, "hashes_of", _colliding(values, reached)))
        pending_max = random.choice([3, 10, 10, 40, topic_index.PENDING_MAX])
        stack.enter_context(patch.object(topic_index, "PENDING_MAX", pending_max))
        stack.enter_context(patch.object(file_store, "_SPARE_BYTES", 0))  # a container's /dev/shm is small
        stack.enter_context(patch.object(upkeep, "PENDING_S", random.choice([0, upkeep.PENDING_S])))
        stack.enter_context(patch.object(remote_cache, "KEEP_S", 0.01))  # so that reads wait for downloads
        stack.enter_context(patch("tests.explore.model.world.TURNS_MAX", 2_000_000))
        store = Store(Path(root) / "store")
        world = stack.enter_context(closing(World(file_bytes=random.choice([1, 1 << 20]), store=store)))
        world.run(Run(random, reached, Path(root), store, **choices).play())
        assert not world.problems, world.problems


THRESHOLDS = {
    "node.service.key_search._CANDIDATES_MAX": (1, 4),
    "node.service.key_search._CANDIDATES_MIN": (0,),
    "node.service.key_search._INTERLEAVED_MAX": (1, 2),
}
PATHS = dict.fromkeys(
    (
        *("forward", "reverse", "cursor", "following", "conditional", "collision"),
        *("encrypted", "new secret"),
        *("native", "Kafka", "compressed", "compressed Kafka", "merged", "tiered"),
        *("compacted", "undone", "redacted", "trimmed", "open", "aborted", "committed"),
        *("added partition", "explicit partition", "restore", "restart", "crash while indexing"),
        *FILE_FAULTS,
    )
) | {
    "found in a file": paths.Path(KeyFile, "between", after=lambda found, *_, **__: found),
    "file of an earlier process": paths.Path(
        topic_index.TopicIndex, "adopt", after=lambda _, index, file, _term: file in index.parts
    ),
    "merged files": paths.Path(upkeep, "merged", lambda files, *_: len(files) > 1),
    "corrupt block": paths.Path(topic_index.TopicIndex, "discard_corrupt"),
}

MODEL = Model("keys", play, THRESHOLDS, PATHS, gate_runs=14)
