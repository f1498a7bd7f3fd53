"""A fetch stream gives the same records and errors as a Log/Fetch for each partition.

Each seed runs a real embedded log in virtual time. Random steps write to it and remove records from it, while
readers of every kind move around in it. To run more seeds, set QUORUMLOG_FETCH_SEEDS to their number.
"""

import asyncio
import os
import random
import tempfile
from collections import Counter
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path
from unittest.mock import patch

import pytest

import quorumlog
from quorumlog.client import (
    DeletesMissed,
    InvalidRequest,
    OffsetOutOfRange,
    ProducerRecord,
    QuorumlogError,
    UnknownTopic,
)
from quorumlog.client.admin.tiering import order_repair
from quorumlog.client.aio import connection_of
from quorumlog.client.connection.endpoints import Target
from quorumlog.client.consumer import core
from quorumlog.client.consumer.tail_runs import TailRuns
from quorumlog.embedded.link import LocalStream
from quorumlog.node import assembly
from quorumlog.node.reading import remote_cache
from quorumlog.node.service import key_watch
from quorumlog.node.service.fetch_stream.stream import FetchStream
from quorumlog.node.service.records import consume, pager
from quorumlog.node.service.records.cursor import Cursor
from quorumlog.proto.batch import ENCODING_KAFKA, ENCODING_MERGED
from quorumlog.proto.methods import Method
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest, ConsumeRecordsResponse
from quorumlog.proto.service_pb2 import FetchRequest, FetchStreamRequest, RepairObject
from tests.explore.model.disk import KEYS
from tests.explore.model.forks import listed_objects
from tests.explore.model.kafka import add_partitions, end_transaction, raft_group_of, send_as_kafka
from tests.explore.model.machine import MEMORY
from tests.explore.model.store import URL, Store
from tests.explore.model.world import World
from tests.support.keys import write_keys
from tests.support.node.fetch_stream import Seen, failures_in, fetches_in, next_offset_of, records_in
from tests.support.seeds import seed_for

SEEDS = int(os.environ.get("QUORUMLOG_FETCH_SEEDS", "6"))
ROUNDS = 6
HERE = Target("embedded")
KIB = 1024
IDLE_S = 0.02  # of virtual time: a reader that gets nothing for so long has nothing in flight
PATIENCE_S = 30
KEPT = "a"  # the topic of the group, which is never deleted


class Stored:
    """What Log/Fetch has returned for one partition."""

    def __init__(self, topic, topic_id, number):
        self.topic, self.topic_id, self.number = topic, topic_id, number
        self.key = topic, number
        self.records = {}  # by offset: all that it has ever had
        self.batch_of = {}  # by offset: where the produced batch begins
        self.gone_at = {}  # by offset: the first look that missed the record
        self.start = self.end = 0
        self.is_deleted = False

    def present(self, first, end=None):
        offsets = range(first, self.end if end is None else end)
        return [each for each in offsets if each in self.records and each not in self.gone_at]


class Place:
    """One reader's position in a partition. It checks each record that the reader gets."""

    def __init__(self, model, stored, offset):
        self.model, self.stored, self.offset = model, stored, offset
        self.since = model.looks  # the reader has fetched nothing that was gone by this look

    def got(self, record):
        stored, where = self.stored, f"{self.stored.key} at {self.offset}"
        assert record.offset >= self.offset, f"{where}: {record.offset} is a duplicate"
        assert record == stored.records.get(record.offset), f"{where}: {record.offset} differs"
        gone_at = stored.gone_at.get(record.offset)
        assert gone_at is None or gone_at > self.since, f"{where}: {record.offset} was removed"
        self.skip_to(record.offset)
        self.offset += 1

    def skip_to(self, offset):
        if offset > self.offset:
            self.model.skipped.append((self.stored, self.offset, offset))
            self.offset = offset

    def check_no_error_before(self, offset):
        """Check that the reader has passed no offset that Fetch has refused since before it got there."""
        for first, end, look in self.model.refused.get(self.stored, ()):
            is_passed = max(first, self.offset) < min(end, offset)
            assert not (is_passed and look <= self.since), f"{self.stored.key}: no error for {first} to {end}"

    async def is_done(self):
        """Return whether a Fetch from here on finds neither a record nor an error."""
        if self.stored.present(self.offset):
            return False
        return (self.offset == self.stored.end and not self.stored.is_deleted) or not await self.error()

    async def error(self):
        """Return the first error that a Fetch from here on meets, if any."""
        return (await self.model.fetch_from(self.stored, self.offset))[1]


class Raw:
    """Calls Log/FetchStream itself."""

    def __init__(self, model):
        self.model, self.random = model, model.random
        self.places, self.added_by, self.ends = {}, {}, {}
        self.stream, self.number = None, 0
        self.credit_bytes = self.random.choice([1, 3 * KIB, 40 * KIB, 4096 * KIB])

    async def begin(self):
        self.stream, self.charged_bytes = self.model.log._link.open_fetch(HERE), 0
        encodings = [each for each in (ENCODING_KAFKA, ENCODING_MERGED) if self.random.random() < 0.7]
        self.reads_kafka = ENCODING_KAFKA in encodings
        first = {"max_bytes": self.random.choice([0, 1, 2 * KIB]), "reserve_bytes": self.credit_bytes // 8}
        await self._request(list(self.places), encodings=encodings, **first)
        if not self.places:
            await self._add(self.model.partitions)

    async def _request(self, added=(), removed=(), **fields):
        self.number += 1
        credit_bytes = self.charged_bytes + self.credit_bytes
        request = FetchStreamRequest(number=self.number, credit_bytes=credit_bytes, **fields)
        for key in added:
            place, self.added_by[key] = self.places[key], self.number
            topic = {"topic": key[0], "topic_id": place.stored.topic_id, "partitions": [key[1]]}
            request.add.add(**topic, offsets=[place.offset], ends=[self.ends[key]])
        for topic, number in removed:
            request.remove.add(topic=topic, partitions=[number])
        while not self.stream.is_free:  # the node takes no request while it waits to send a response
            await self.read()
        assert await self.stream.write(request.SerializeToString())

    async def _add(self, chosen):
        for stored in chosen:
            offset = self.random.choice([stored.start, stored.end, self.random.randint(0, stored.end)])
            offset += 10**6 * (self.random.random() < 0.03)
            self.places[stored.key] = Place(self.model, stored, offset)
            self.ends[stored.key] = offset + self.random.randint(1, 50) if self.random.random() < 0.15 else 0
            self.added_by[stored.key] = self.number + 1
        await self._request([each.key for each in chosen])

    async def change(self):
        choice = self.random.random()
        if choice < 0.7:
            await self._add(self.model.some(self.model.partitions))
        elif choice < 0.85:
            removed = self.model.some(self.places)
            for key in removed:
                del self.places[key]
            await self._request(removed=removed)
        else:
            self.stream.cancel()
            await self.begin()

    async def read(self):
        if (response := await within_idle_time(self.stream.read())) is None:
            return False
        for key, fetched in fetches_in(response).items():
            if key in self.places and self.added_by[key] <= response.request_number:
                await self._take(self.places[key], fetched)
        for key, failure in failures_in(response).items():
            if key in self.places and self.added_by[key] <= response.request_number:
                await self._fail(self.places.pop(key), failure)
        self.charged_bytes = response.charged_bytes
        if self.stream.is_free:
            await self._request()
        return True

    async def _take(self, place, fetched):
        place.check_no_error_before(next_offset_of(fetched))
        assert self.reads_kafka or all(each.header.encoding != ENCODING_KAFKA for each in fetched.batches)
        first = place.offset
        for record in (record for batch in fetched.batches for record in records_in(batch)):
            if record.offset >= first:
                place.got(record)
        place.skip_to(next_offset_of(fetched))
        assert fetched.start_offset <= place.stored.start or place.stored.is_deleted
        assert place.offset <= fetched.high_watermark <= place.stored.end
        if 0 < self.ends[place.stored.key] <= place.offset:
            del self.places[place.stored.key]

    async def _fail(self, place, failure):
        self.model.reached[failure.reason] += 1
        _, error = await self.model.fetch_from(place.stored, place.offset, only_first=True)
        assert error is not None, f"{place.stored.key} at {place.offset}: only the stream gets {failure}"
        if place.stored.is_deleted:  # perhaps after the failure, and it may have a successor by now
            return
        if place.since == self.model.looks:
            assert failure.reason == error.code
            assert failure.metadata.get("earliest") == error.metadata.get("earliest")

    async def catch_up(self):
        await self._request()

    async def close(self):
        self.stream.cancel()


class Consuming:
    """Uses the public consumer, and reads in a different way each time."""

    def __init__(self, model):
        self.model, self.random = model, model.random
        self.places, self.paused = {}, {}

    async def begin(self):
        self.consumer = self.model.log.consumer(**self.model.buffer_options())
        await self._assign(self.model.partitions)

    async def _assign(self, chosen):
        known = self.places | self.paused
        self.places = {x.key: known.get(x.key) or Place(self.model, x, x.start) for x in chosen}
        self.paused = {key: self.places.pop(key) for key in self.paused if key in self.places}
        await self.consumer.assign([each.key for each in chosen])

    async def change(self):
        choice, live = self.random.random(), self.model.partitions
        if choice < 0.2:
            await self._assign(self.model.some(live))
        elif choice < 0.6:
            for key in self.model.some(self.places):
                stored = self.places[key].stored
                offset = self.random.choice([stored.start, self.random.randint(0, stored.end)])
                self.places[key] = Place(self.model, stored, offset)
                await self.consumer.seek(*key, offset)
        elif choice < 0.75 and (keys := self.model.some(self.places)):
            self.paused |= {key: self.places.pop(key) for key in keys}
            await self.consumer.pause(*keys)
        elif keys := list(self.paused):
            self.places, self.paused = self.places | self.paused, {}
            await self.consumer.resume(*keys)
        await self.catch_up()

    async def catch_up(self):
        for key, place in (self.places | self.paused).items():
            position = await self.consumer.position(*key)
            assert position >= place.offset, f"{key}: the position is before a delivered record"
            place.check_no_error_before(position)
            place.skip_to(position)

    async def read(self):
        try:
            return await self._read()
        except OffsetOutOfRange as error:
            await self._skip_gap(error)
            return True
        except DeletesMissed as error:
            await self._start_over(error.metadata["topic"], int(error.metadata["partition"]))
            return True

    async def _start_over(self, *key):
        """Check that a tombstone ahead of the consumer is gone, and read its partition again."""
        self.model.reached["missed tombstones"] += 1
        await self.model.look()
        stored, position = self.places[key].stored, self.places[key].offset
        gone = [stored.records[offset] for offset in stored.gone_at if offset >= position]
        assert any(each.value is None for each in gone), f"{key}: no tombstone from {position} on is gone"
        self.places[key] = Place(self.model, stored, stored.start)
        await self.consumer.seek_to_beginning(key)

    async def _skip_gap(self, error):
        """Seek past deleted records in each partition that the error may be about. It names no topic."""
        self.model.reached["gaps"] += 1
        await self.catch_up()
        is_expected = any(place.stored.is_deleted for place in self.places.values())
        for key, place in list(self.places.items()):
            if key[1] == int(error.metadata["partition"]) and not place.stored.is_deleted:
                _, expected = await self.model.fetch_from(place.stored, place.offset, only_first=True)
                if expected is not None and error.earliest <= expected.earliest:
                    self.places[key] = Place(self.model, place.stored, expected.earliest)
                    is_expected = True
                    await self.consumer.seek(*key, expected.earliest)
        assert is_expected, f"only the consumer gets {error!r}"

    async def _read(self):
        way, timeout_ms = self.random.choice(["one", "many", "many", "batch", "merged"]), int(IDLE_S * 1000)
        if way == "one":
            records = list(filter(None, [await within_idle_time(anext(self.consumer))]))
        elif way == "many":
            records = await self.consumer.getmany(timeout_ms, self.random.choice([3, 70, 500]))
        else:
            batch = await self.consumer.getbatch(timeout_ms, merged=way == "merged")
            records = [] if batch is None else list(batch.records())
        for each in records:
            place = self.places[each.topic, each.partition]
            place.check_no_error_before(each.offset)
            place.got(seen(each))
        if way == "batch" and records:
            batch_of, after = place.stored.batch_of, place.stored.present(place.offset)[:1]
            assert {batch_of[each.offset] for each in records} == {batch_of[records[0].offset]}
            self.model.batch_ends.append((place.stored, records[-1].offset, after))
        return bool(records)

    async def lose_topic(self, name):
        """Read until the deletion is reported, and leave the topic."""
        async with asyncio.timeout(PATIENCE_S):
            with suppress(UnknownTopic):
                while any(topic == name for topic, _ in self.places):
                    await self.read()
        await self._assign(self.model.partitions)

    async def close(self):
        await self.consumer.close()


class WholeTopic:
    """Calls Records/ConsumeStream for all partitions of a topic."""

    def __init__(self, model):
        self.model, self.random = model, model.random

    async def begin(self):
        name = self.random.choice(list(self.model.topics))
        self.name, self.topic_id = name, self.model.topics[name][0].topic_id
        self.places = {each.key: self._place(each, each.start) for each in self.model.topics[name]}
        await self._open(all_partitions=True)

    def _place(self, stored, offset):
        return Place(self.model, stored, offset)

    async def _open(self, **fields):
        link = self.model.log._link
        request = ConsumeRecordsRequest(topic=self.name, with_append_times=True, **fields)
        request.max_records = self.random.choice([0, 0, 0, 10])
        call = Method.RECORDS_CONSUME_STREAM, request.SerializeToString(), ConsumeRecordsResponse.FromString
        self.stream = LocalStream(link.listener, link._cluster, HERE.address, *call)
        await self.read()

    async def change(self):
        if self.random.random() < 0.5 or not self.places:
            await self.close()
            await self.begin()

    async def read(self):
        if not self.places:
            return False
        for stored in self.model.topics.get(self.name, ()):
            if stored.topic_id == self.topic_id and stored.key not in self.places:  # it was added
                self.places[stored.key] = self._place(stored, 0)
        try:
            response = await within_idle_time(self.stream.read())
        except QuorumlogError as error:
            await self._fail(error)
            return False
        if response is not None:
            self._take(response)
        return response is not None

    def _take(self, response):
        for each in response.records:
            key, value = (getattr(each, name) if each.HasField(name) else None for name in ("key", "value"))
            headers = tuple((header.name, header.value) for header in each.headers)
            record = Seen(each.offset, each.timestamp_ms, each.append_time_ms, key, value, headers)
            self.places[self.name, each.partition].got(record)

    async def _fail(self, error):
        expected = {each.code for place in self.places.values() if (each := await place.error())}
        is_deleted = self.places[self.name, 0].stored.is_deleted
        assert is_deleted or error.code in expected, f"only the whole-topic stream gets {error!r}"
        self.places = {}

    async def catch_up(self):
        for place in self.places.values():  # a partition skips what is deleted before the read has begun it
            place.skip_to(place.stored.start)

    async def close(self):
        self.stream.cancel()


class OfKey:
    """A Stored, as a reader of one key sees it."""

    def __init__(self, stored, record_key):
        self._stored, self._record_key = stored, record_key

    def __getattr__(self, name):
        return getattr(self._stored, name)

    def present(self, first, end=None):
        return [
            each for each in self._stored.present(first, end) if self.records[each].key == self._record_key
        ]


class OneKey(WholeTopic):
    """Follows one key of a topic, and resumes with nothing but its cursor."""

    async def begin(self):
        self.key, self.cursor = self.random.choice([b"1", b"2", b"key", b""]), ""
        await super().begin()

    def _place(self, stored, offset):
        return Place(self.model, OfKey(stored, self.key), offset)

    async def _open(self, **fields):
        await super()._open(**({"cursor": self.cursor} if self.cursor else {"key": self.key, **fields}))

    async def change(self):
        await self.close()
        if not (self.places and self.cursor and self.random.random() < 0.7):
            await self.begin()
            return
        # The stream may have skipped more than it has reported, and a trim of that now refuses the cursor.
        offsets = dict(enumerate(Cursor.parse(self.cursor).offsets))
        for (_, number), place in self.places.items():
            place.offset = offsets.get(number, 0)
        await self._open()

    def _take(self, response):
        assert response.HasField("key")
        assert {response.key, *(each.key for each in response.records)} == {self.key}
        assert all(each.HasField("key") for each in response.records)
        super()._take(response)
        self.cursor = response.cursor
        for number, offset in enumerate(Cursor.parse(self.cursor).offsets):
            place = self.places[self.name, number]
            assert offset >= place.offset or offset < place.stored.start, "the cursor would repeat a record"
            place.skip_to(offset)


class Group:
    """Members that come and go. After a rebalance, a partition may be redelivered."""

    def __init__(self, model):
        self.model, self.random = model, model.random
        self.places, self.fences, self.members = {}, {}, []
        self.unchecked = []  # a push overtakes the model's look at a write

    async def begin(self):
        self.places = {each.key: Place(self.model, each, 0) for each in self.model.topics[KEPT]}
        self.members.append(asyncio.create_task(self._consume()))

    async def _consume(self):
        def on_gap(key, first, earliest):
            self.unchecked.append((key, earliest))

        options = {"group": "g", "on_gap": on_gap, **self.model.buffer_options()}
        async with self.model.log.consumer(KEPT, **options) as consumer:
            async for record in consumer:
                self.unchecked.append(((KEPT, record.partition), record))

    async def change(self):
        self.model.reached["rebalances"] += 1
        if len(self.members) < self.random.randint(2, 3):
            self.members.append(asyncio.create_task(self._consume()))
        else:
            await cancel(self.members.pop(self.random.randrange(len(self.members))))

    async def read(self):
        await asyncio.sleep(IDLE_S)
        for member in self.members:
            assert not member.done(), member.result()
        unchecked, self.unchecked = self.unchecked, []
        for key, record in unchecked:
            place = self.places[key]
            if isinstance(record, int):
                place.skip_to(record)
                continue
            if self.fences.get(key) != record.fence:
                self.fences[key], place.offset = record.fence, min(place.offset, record.offset)
            place.got(seen(record))
        return bool(unchecked)

    async def catch_up(self):
        for place in self.places.values():
            place.skip_to(place.stored.start)

    async def close(self):
        for member in self.members:
            await cancel(member)


class Model:
    """One seed's log, its readers, and what Log/Fetch says that they should get."""

    def __init__(self, seed, root, store, reached, follows_keys):
        self.random, self.root, self.store, self.reached = random.Random(seed), root, store, reached
        self.follows_keys = follows_keys
        self.topics = {}  # by name: a Stored for each partition
        self.looks = 0
        self.refused = {}  # by Stored: the ranges that Fetch refuses, each with the look that found it
        # Since the last round: the offsets that readers have skipped, and where their batches have ended.
        self.skipped, self.batch_ends = [], []
        self.transactions, self.streams, self.readers = set(), [], []
        self.numbers = count()

    @property
    def partitions(self):
        return [each for own in self.topics.values() for each in own]

    def some(self, choices):
        choices = list(choices)
        return self.random.sample(choices, self.random.randint(min(1, len(choices)), len(choices)))

    def buffer_options(self):
        return {
            "max_buffered_bytes": self.random.choice([1, 8 * KIB, 100 * KIB, 16384 * KIB]),
            "max_fetch_bytes": self.random.choice([1, 2 * KIB, 1024 * KIB, 1024 * KIB]),
        }

    async def run(self):
        settings = {"log.segment_bytes": "64KiB", "log.segment_entries": self.random.choice([4, 20, 1000])}
        if self.random.random() < 0.3:
            settings["encryption.key_file"] = write_keys(self.root / "keys", *KEYS.values())
        self.log = quorumlog.open_async(self.root / "data", settings=settings)
        with patch.object(assembly, "Network", object):  # only a node on a network may tier
            await self.log.connect()
        try:
            await self._begin()
            for _ in range(ROUNDS):
                await self._round()
        finally:
            for reader in self.readers:
                await reader.close()
            await asyncio.sleep(IDLE_S)
            tails = raft_group_of(self.log).tails
            subscribed = [*tails._by_partition, *tails._notified]
            await self.log.close()
        assert not subscribed

    async def _begin(self):
        open_fetch = self.log._link.open_fetch
        self.log._link.open_fetch = lambda target: self._noted(open_fetch(target))
        self.uses_kafka = self.random.random() < 0.5
        await self.log.set_setting("tiering.bucket", URL)
        if self.random.random() < 0.6:
            await self.log.set_setting("log.replay_bytes", "1B")  # sealed segments move to the archive
        for name in (KEPT, "b", "c")[: self.random.randint(1, 3)]:
            await self._create(name)
        for _ in range(self.random.randint(0, 6)):
            await self.write()
        others = [OneKey] * 5 if self.follows_keys else [self.random.choice([WholeTopic, WholeTopic, Group])]
        for kind in (Raw, Consuming, *others):
            reader = kind(self)
            await reader.begin()
            self.readers.append(reader)

    def _noted(self, stream):
        self.streams.append(stream)
        return stream

    async def _round(self):
        steps = {self.write: 10, self.change: 6, self.read: 6, self.pass_time: 2, self.redact: 2}
        steps |= {self.trim: 1.5, self.end_transaction: 2, self.break_streams: 1, self.lose_object: 1.5}
        steps |= {self.recreate: 0.4, self.add_partition: 0.3, self.seal: 1, self.replay: 1.5}
        steps |= {self.follow: 3}
        for step in self.random.choices(list(steps), list(steps.values()), k=self.random.randint(2, 10)):
            await step()
        await self.look()
        for reader in self.readers:
            await self._drain(reader)
        await self.look()
        for stored, first, end in self.skipped:
            assert not stored.present(first, end), f"{stored.key}: records from {first} to {end} were skipped"
        for stored, last, after in self.batch_ends:
            for offset in set(after) - stored.gone_at.keys():
                assert stored.batch_of[offset] != stored.batch_of[last], f"{stored.key}: a batch was cut"
        self.skipped, self.batch_ends = [], []

    async def _drain(self, reader):
        loop = asyncio.get_running_loop()
        until_s = loop.time() + PATIENCE_S
        for attempt in count(1):
            looks = self.looks
            while await reader.read():
                until_s = loop.time() + PATIENCE_S
            await reader.catch_up()
            waiting = [key for key, place in list(reader.places.items()) if not await place.is_done()]
            if not waiting:
                break
            assert loop.time() < until_s, f"{type(reader).__name__} gets nothing more from {waiting}"
            if attempt > 2:  # it may be backing off, or the cleaner has removed what it lacks
                await asyncio.sleep(0.5)
                await self.look()
        for place in reader.places.values():
            place.since = max(place.since, looks)

    # What Log/Fetch returns.

    async def fetch_from(self, stored, offset, *, only_first=False):
        """Return the responses up to the partition's end or the first error, and that error."""
        responses = []
        while True:
            request = FetchRequest(topic=stored.topic, topic_id=stored.topic_id, partition=stored.number)
            request.offset = offset
            request.encodings.append(ENCODING_KAFKA)
            try:
                fetched, _ = await self.log._link.call(HERE, request, PATIENCE_S)
            except QuorumlogError as error:
                return responses, error
            responses.append(fetched)
            offset = max(offset, next_offset_of(fetched))
            if only_first or offset >= fetched.high_watermark:
                return responses, None

    async def look(self):
        """Fetch everything, and note which records are gone."""
        self.looks += 1
        for stored in self.partitions:
            found = await self._scan(stored, 0)
            assert not found & stored.gone_at.keys()
            stored.gone_at |= dict.fromkeys(stored.records.keys() - found - stored.gone_at.keys(), self.looks)

    async def look_at_ends(self):
        machine = raft_group_of(self.log).machine
        for stored in self.partitions:
            if machine.topics.named(stored.topic).partitions[stored.number].stable_offset > stored.end:
                await self._scan(stored, stored.end)

    async def _scan(self, stored, offset):
        found = set()
        partition = raft_group_of(self.log).machine.topics.named(stored.topic).partitions[stored.number]
        while True:
            responses, error = await self.fetch_from(stored, offset)
            for batch in (batch for fetched in responses for batch in fetched.batches):
                for record in records_in(batch):
                    if record.offset >= offset:
                        assert stored.records.setdefault(record.offset, record) == record
                        stored.batch_of.setdefault(record.offset, batch.base_offset)
                        found.add(record.offset)
            if error is None:
                stored.start, stored.end = partition.start_offset, responses[-1].high_watermark
                return found
            assert error.code == "OFFSET_OUT_OF_RANGE", error
            first, offset = int(error.metadata.get("lost_from", 0)), error.earliest
            self.refused.setdefault(stored, []).append((first, offset, self.looks))

    # The steps.

    async def _create(self, name):
        compacted = {"cleanup": "compact", "max_compaction_lag": "1s", "delete_retention": "1s"}
        settings = self.random.choice([{}, compacted, {"local_retention_bytes": 1}])
        await self.log.create_topic(name, partitions := self.random.choice([1, 2, 3, 6]), **settings)
        topic_id = raft_group_of(self.log).machine.topics.named(name).topic_id
        self.topics[name] = [Stored(name, topic_id, number) for number in range(partitions)]

    def _records(self, name):
        choice = self.random.choice
        records, size = choice([(1, 10), (3, 10), (8, 10), (8, 10), (25, 300), (120, 5), (3, 14 * KIB)])
        is_regular, is_narrow = self.random.random() < 0.4, self.random.random() < 0.2
        numbers = range(len(self.topics[name]))
        numbers = [choice(numbers)] if is_narrow else numbers
        for _ in range(records):
            value, key = b"%d " % next(self.numbers) + self.random.randbytes(size), b"%d" % choice(range(9))
            if is_regular:
                yield ProducerRecord(value, key, (), choice(numbers))
            else:
                value, key = choice([value, value, value, None, b""]), choice([key, key, key, None, b""])
                headers = choice([(), (), (("h", b"1"), ("h", b""))])
                yield ProducerRecord(value, key, headers, choice(numbers), choice([None, 0, 5, 2**41]))

    async def write(self):
        name, choice = self.random.choice(list(self.topics)), self.random.random()
        codec = self.random.choice([None, None, "lz4", "zstd"])
        if self.uses_kafka and choice < 0.3:
            records, transaction = list(self._records(name)), self.random.choice(["", "", "x", "y"])
            if transaction:
                await add_partitions(self.log, transaction, name, {each.partition for each in records})
                self.transactions.add(transaction)
            await send_as_kafka(self.log, name, records, 1000, transaction)
        elif choice > 0.8:
            async with self.log.transaction(compression_type=codec) as transaction:
                for name in self.some(self.topics):
                    for record in self._records(name):
                        transaction.send(name, *record)
        else:
            async with self.log.producer(compression_type=codec) as producer:
                for _ in range(self.random.choice([1, 1, 5])):
                    await producer.send_records(name, self._records(name))
                    await self.look_at_ends()
        await self.look_at_ends()

    async def follow(self):
        """Write a record to each of a topic's partitions while a consumer waits at their ends."""
        reader = self.random.choice([each for each in self.readers if isinstance(each, Consuming)])
        await self.look()
        await self._drain(reader)
        name = self.random.choice(list(self.topics))
        async with self.log.transaction() as transaction:
            for number in [*range(len(self.topics[name]))] * self.random.randint(1, 2):
                transaction.send(name, b"%d" % next(self.numbers), b"key", partition=number)
        await self.look_at_ends()
        await asyncio.sleep(IDLE_S)
        await reader.read()

    async def end_transaction(self):
        for name in self.some(sorted(self.transactions)):
            self.transactions.remove(name)
            await end_transaction(self.log, name, self.random.choice(["commit", "abort"]))
            await self.look_at_ends()

    async def change(self):
        await self.random.choice(self.readers).change()

    async def read(self):
        for reader in self.some(self.readers):
            for _ in range(self.random.randint(1, 3)):
                await reader.read()

    async def replay(self):
        """Read a topic up to end offsets, which may lie within batches."""
        own = self.topics[name := self.random.choice(list(self.topics))]
        ends = {each.number: self.random.randint(0, each.end) for each in own}
        places = [Place(self, each, each.start) for each in own]
        try:
            async with (
                asyncio.timeout(PATIENCE_S),
                self.log.consumer(name, end=ends, **self.buffer_options()) as consumer,
            ):
                async for record in consumer:
                    assert record.offset < ends[record.partition]
                    places[record.partition].got(seen(record))
        except OffsetOutOfRange:
            assert any([await place.error() for place in places])
        else:
            for place in places:
                place.skip_to(ends[place.stored.number])

    async def pass_time(self):
        await asyncio.sleep(self.random.choice([1, 3]))  # the cleaner looks every second
        await self.look()

    async def seal(self):
        """Fill a segment, and let the cleaner compact, archive or upload it."""
        name = self.random.choice(list(self.topics))
        async with self.log.producer() as producer:
            for _ in range(3):
                await producer.send(name, self.random.randbytes(40 * KIB), partition=0)
                await self.look_at_ends()
        await asyncio.sleep(3)
        await self.look()

    async def trim(self):
        stored = self.random.choice(self.partitions)
        await self.log.trim_topic(stored.topic, self.random.randint(0, stored.end), partition=stored.number)
        await self.look()
        for reader in self.some(self.readers):  # while the trimmed records are still in their segment
            await reader.change()

    async def redact(self):
        stored = self.random.choice(self.partitions)
        if offsets := stored.present(0):
            with suppress(InvalidRequest):  # an open transaction may replace the record
                await self.log.redact(stored.topic, stored.number, self.random.choice(offsets))
            await self.look()
            for reader in self.some(self.readers):  # before the cleaner has rewritten the record's file
                await reader.change()

    async def break_streams(self):
        for stream in self.streams:
            if stream is not self.readers[0].stream:
                stream.cancel()
        self.streams.clear()

    async def lose_object(self):
        """Lose an object of a tiered topic, and declare its records lost."""
        names = sorted(x for x in listed_objects(self.log) & self.store.current.keys() if x.endswith(".data"))
        if not names:
            return
        for reader in self.readers:  # a reader's error before the repair would differ from the later one
            await self._drain(reader)
        self.store.remove(name := self.random.choice(names), None)
        repair = RepairObject(name=name, accepts_loss=True)
        self.reached["lost objects"] += bool((await order_repair(connection_of(self.log), repair)).gaps)
        await self.look()
        for reader in self.readers:
            await reader.change()

    async def recreate(self):
        if names := sorted(self.topics.keys() - {KEPT}):
            await self.log.delete_topic(name := self.random.choice(names))
            self.looks += 1
            for stored in self.topics.pop(name):
                stored.is_deleted = True
                stored.gone_at = dict.fromkeys(stored.records, self.looks) | stored.gone_at
            await self.readers[1].lose_topic(name)
            await self._create(name)

    async def add_partition(self):
        if names := sorted(self.topics.keys() - {KEPT}):
            own = self.topics[name := self.random.choice(names)]
            await self.log.add_partitions(name, len(own) + 1, force=True)
            own.append(Stored(name, own[0].topic_id, len(own)))


def seen(record):
    return Seen(record.offset, *record[3:7], tuple(record.headers))


async def within_idle_time(reading):
    with suppress(TimeoutError):
        async with asyncio.timeout(IDLE_S):
            return await reading


async def cancel(task):
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task


def counting(reached):
    """Return patches that count the ways in which the node has sent batches."""
    push, send, suspend = FetchStream._push, FetchStream._send, core.ConsumerCore._suspend
    take, wake = TailRuns.take, key_watch._Watch._wake_matches

    def pushed(stream):
        reached["pushes"] += (is_pushed := push(stream))
        return is_pushed

    def sent(stream, turn, *arguments):
        reached.update(windows=len(turn.runs) > 1, alone=len(turn.alone), downloads=len(turn.downloading))
        return send(stream, turn, *arguments)

    def taken(tail, *limits):
        reached["tails"] += 1
        return take(tail, *limits)

    def suspended(consumer, batch):
        reached["suspensions"] += 1
        suspend(consumer, batch)

    def woken(watch, hashes):
        count = sum(map(len, watch.followers.values()))
        wake(watch, hashes)
        asleep = sum(not each.woken.done() for group in watch.followers.values() for each in group)
        reached.update(
            skips=asleep, shared_skips=asleep > 1, matches=0 if watch.has_ended else count - asleep
        )

    return (
        patch.object(key_watch._Watch, "_wake_matches", woken),
        patch.object(FetchStream, "_push", pushed),
        patch.object(FetchStream, "_send", sent),
        patch.object(TailRuns, "take", taken),
        patch.object(core.ConsumerCore, "_suspend", suspended),
    )


def run(number, reached, follows_keys=False):
    with tempfile.TemporaryDirectory(prefix="quorumlog-fetch-", dir=MEMORY) as root, ExitStack() as stack:
        for each in (*counting(reached), patch.object(core, "_LONG_TURN_RECORDS", 5)):
            stack.enter_context(each)
        stack.enter_context(patch.object(remote_cache, "KEEP_S", 0.01))  # so that streams wait for downloads
        for module in (consume, pager):  # so that a window overflows a page of a whole-topic stream
            stack.enter_context(patch.object(module, "RECORDS_MAX", 25))
        if number % 2:
            stack.enter_context(patch("quorumlog.client.consumer.fetching.stream._TAIL_RUNS_MIN", 1))
        stack.enter_context(patch("tests.explore.model.world.TURNS_MAX", 2_000_000))
        store = Store(Path(root) / "store")
        world = World(file_bytes=1, store=store)
        stack.callback(world.close)
        try:
            seed = seed_for(f"fetch model {number}")
            world.run(Model(seed, Path(root), store, reached, follows_keys).run())
        except Exception as error:
            error.add_note(f"in run {number}")
            raise
        assert not world.problems


@pytest.mark.parametrize("number", range(3))
def test_every_reader_gets_what_a_fetch_of_each_partition_gets(number):
    run(number, Counter())


@pytest.mark.slow
@pytest.mark.timeout(60 + 10 * SEEDS)
def test_more_seeds_agree_and_reach_every_way_of_serving_a_partition():
    reached = Counter()
    for number in range(3, 3 + SEEDS):
        run(number, reached)
    assert set(+reached) >= {"windows", "pushes", "alone"}


@pytest.mark.slow
@pytest.mark.timeout(60 + 10 * SEEDS)
def test_readers_of_keys_get_their_part_of_a_fetch_and_share_their_scans():
    reached = Counter()
    for number in range(SEEDS):
        run(number, reached, follows_keys=True)
    assert set(+reached) >= {"skips", "shared_skips", "matches"}
