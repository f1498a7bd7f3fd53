"""Every kind of reader against every kind of gap.

Each gets exactly the records that exist. It is told of lost ones, and of trimmed ones that it asked for.
The lost and compacted records are left out of a backup, from which the node is restored.
"""

import asyncio
import itertools
import json
from functools import partial

import grpc
import pytest
from kio.schema.errors import ErrorCode

import quorumlog
from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.restorer import restore
from quorumlog.backup.target import DirectoryTarget
from quorumlog.client import AsyncClient, Client, OffsetOutOfRange, ProducerRecord
from quorumlog.node.http.search.live_tail import EVENT_RECORDS
from quorumlog.proto import entry_pb2, error_details
from quorumlog.testing.kafka import KafkaCluster
from tests.support.backups import silent
from tests.support.kafka.transactional import Transactional
from tests.support.kafka.transactional import read as fetch_all
from tests.support.kafka.wire import EARLIEST, Wire
from tests.support.records import Records
from tests.support.waiting import eventually
from tests.support.web import Events, fetch, opened

END = 60  # three batches, too large to be merged
MISSING = {
    "lost-first": range(20),
    "lost-middle": range(20, 40),
    "lost-last": range(40, 60),
    "compacted": range(20, 40),
    "aborted": range(20, 40),
    "redacted": range(25, 26),
    "trimmed": range(30),
}
RESTORED = ("lost-first", "lost-middle", "lost-last", "compacted")
NUMBERS = itertools.count()


def write(client, topic, firsts=(0, 20, 40)):
    with client.producer() as producer:
        for first in firsts:
            producer.send_records(
                topic, [ProducerRecord(b"%d" % n, b"%d" % n) for n in range(first, first + 20)]
            )


class Omitting(ClusterReader):
    async def batches(self, topic, partition, offset, end):
        missing = MISSING[topic.name]
        if topic.name.startswith("lost"):
            self.unread.append(
                entry_pb2.LostRange(topic_id=topic.topic_id, first=missing.start, end=missing.stop)
            )
        async for batch in super().batches(topic, partition, offset, end):
            if batch.base_offset not in missing:
                yield batch


def backed_up(cluster, target, source=ClusterReader):
    async def make():
        async with AsyncClient(cluster.servers) as client:
            return await BackupMaker(source(client), target, 0, silent).make()

    return asyncio.run(make())


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    path = tmp_path_factory.mktemp("gaps")
    target = DirectoryTarget(path / "backups")
    with KafkaCluster(path / "old", 1) as old:
        client = old.client()
        for topic in RESTORED:
            client.create_topic(topic)
            write(client, topic)
        backup = backed_up(old, target, Omitting)
    restore(backup, target, path / "new" / "n1", "n1", backup.cluster, silent)
    settings = {"http.records": True}
    with KafkaCluster(path / "new", 1, settings=settings) as new, Wire(new.bootstrap_servers) as wire:
        client = new.client()
        client.create_topic("redacted")
        write(client, "redacted")
        client.redact("redacted", 0, 25)
        client.create_topic("aborted")
        write(client, "aborted", [0])
        sender = Transactional(wire)
        sender.write("aborted", *[b"-1"] * 19)
        sender.abort()
        write(client, "aborted", [40])
        yield new


class Read:
    """One reader's pass over one topic. A trim happens at `begin`, when the reader has its position."""

    def __init__(self, node, client, kind, path):
        self.node, self.client, self.kind, self.path = node, client, kind, path
        self.group = f"reader-{next(NUMBERS)}"
        self.topic = kind
        self.expected = [each for each in range(END) if each not in MISSING[kind]]
        self.offsets = []
        self.is_told = False
        if kind == "trimmed":
            self.topic = client.create_topic(self.group).name

    def begin(self):
        if self.kind == "trimmed":
            write(self.client, self.topic)
            self.client.trim_topic(self.topic, before=MISSING["trimmed"].stop)

    def resumes_at(self, offset):
        assert (offset, self.is_told) == (MISSING[self.kind].stop, False)
        self.is_told = True
        return offset


def consume(read, client, **options):
    with client.consumer(read.topic, end="latest", **options) as reading:
        while not reading.finished:
            try:
                read.offsets += [each.offset for each in reading.getmany()]
            except OffsetOutOfRange as error:
                reading.seek(read.topic, 0, read.resumes_at(error.earliest))


def consumer(read, start):
    read.begin()
    consume(read, read.client, start=start)


def backward_consumer(read):
    read.begin()
    with read.client.consumer(read.topic, reverse=True) as reading:
        try:
            for each in reading:
                read.offsets.insert(0, each.offset)
        except OffsetOutOfRange as error:
            read.resumes_at(error.earliest)
            read.expected = [each for each in read.expected if each >= error.earliest]


def group_member(read):
    def has_all():
        read.offsets += [each.offset for each in member.getmany(timeout_ms=20)]
        return member.assignment() and member.position(read.topic, 0) == END

    gaps = []
    with read.client.consumer(
        read.topic, group=read.group, on_gap=lambda _, *gap: gaps.append(gap)
    ) as member:
        if read.kind == "trimmed":
            eventually(lambda: has_all() or member.assignment())
            member.pause()
            read.begin()
            member.resume()
        eventually(has_all)
        member.commit()
    for first, end in gaps:
        assert range(first, read.resumes_at(end)) == MISSING[read.kind]


def queue(read):
    def work():
        with read.client.queue(read.topic, group=read.group, concurrency=8, idle_ms=100) as jobs:
            jobs.run(lambda job: read.offsets.append(job.record.offset))
        group = read.client.describe_group(read.group)
        return group.partitions and not group.lag

    if read.kind == "trimmed":
        eventually(work)
        read.begin()
    eventually(work)
    read.offsets.sort()
    skipped = [each for each in read.client.describe_group(read.group).events if each.kind == "skipped"]
    read.is_told = bool(skipped)
    assert sum(int(each.reason.split()[0]) for each in skipped) in (0, len(MISSING[read.kind]))


def table(read):
    read.begin()
    try:
        with read.client.table(read.topic) as loaded:
            read.offsets = [each for each in range(END) if loaded.get(b"%d" % each)]
    except OffsetOutOfRange as error:
        read.resumes_at(error.earliest)
        read.expected = []  # it would have wrong values


def records(read, *, streams):
    read.begin()
    offset = 0
    with Records(read.node.address("n1")) as caller:
        while offset < END:
            try:
                pages = (
                    caller.stream(read.topic, offset=offset)
                    if streams
                    else [caller.consume(read.topic, offset=offset)]
                )
                for page in pages:
                    read.offsets += [each.offset for each in page.records]
                    if (offset := page.next_offset) == END:
                        break
            except grpc.RpcError as error:
                _, info = error_details.unpack(dict(error.trailing_metadata())[error_details.DETAILS_KEY])
                offset = read.resumes_at(int(info.metadata["earliest"]))


def whole_topic(read):
    with Records(read.node.address("n1")) as caller:
        cursor = caller.consume(read.topic, all_partitions=True).cursor if read.kind == "trimmed" else ""
        read.begin()
        try:
            for page in caller.stream(read.topic, all_partitions=True, cursor=cursor, until_end=True):
                read.offsets += [each.offset for each in page.records]
        except grpc.RpcError as error:
            _, info = error_details.unpack(dict(error.trailing_metadata())[error_details.DETAILS_KEY])
            end = read.resumes_at(int(info.metadata["earliest"]))
            read.expected = [each for each in read.expected if each < end]


def http_pages(read):
    read.begin()
    offset = 0
    while offset < END:
        page = fetch(read.node.http_address("n1"), f"/v1/topics/{read.topic}/records?offset={offset}")
        if page.status == 416:
            offset = read.resumes_at(int(page.json["metadata"]["earliest"]))
        else:
            read.offsets += [each["offset"] for each in page.json["records"]]
            offset = page.json["next_offset"]


def http_events(read):
    read.begin()
    offset = 0
    while offset < END:
        path = f"/v1/topics/{read.topic}/records?offset={offset}"
        with opened(read.node.http_address("n1"), path, headers={"Accept": "text/event-stream"}) as response:
            name, data = ("refused", json.load(response)) if response.status == 416 else ("", None)
            while offset < END and name != "refused":
                name, data, event_id = Events(response).next()
                read.offsets += [data["offset"]] if name == "message" else []
                offset = int(event_id.rpartition(".")[2] or offset)
        if name == "refused":
            offset = read.resumes_at(int(data["metadata"]["earliest"]))


def scan(read, start):
    read.begin()
    try:
        table = read.client.scan(read.topic, start=start).to_table()
    except OffsetOutOfRange as error:
        table = read.client.scan(read.topic, start=read.resumes_at(error.earliest)).to_table()
        read.expected = [each for each in read.expected if each >= error.earliest]
    read.offsets = table["offset"].to_pylist()


def kafka(read, version):
    """The protocol has no error for a gap, so the node's log must name it."""
    read.begin()
    offset = 0
    with Wire(read.node.bootstrap_servers) as wire:
        if wire.fetch(read.topic).error_code == ErrorCode.offset_out_of_range:
            offset = read.resumes_at(wire.list_offset(read.topic, EARLIEST).offset)
        values, _ = fetch_all(wire, read.topic, offset=offset, version=version)
    read.offsets = list(map(int, values))
    if read.kind.startswith("lost"):
        read.is_told = eventually(lambda: f"{read.topic}/0: offsets" in "".join(kafka_warnings(read.node)))


def kafka_warnings(node):
    return [line for line in node._nodes["n1"].log.read_text().splitlines() if "Kafka client" in line]


def page_search(read, order):
    read.begin()
    query, lost = f"order={order}", 0
    while query:
        page = fetch(read.node.http_address("n1"), f"/topics/{read.topic}/records?limit=7&{query}").json
        read.offsets += [each["offset"] for each in page["records"] if "transaction" not in each]
        lost += page["lost"]
        query = page["cursor"] and f"order={order}&cursor={page['cursor']}"
    read.offsets.sort()
    read.is_told = bool(lost)
    assert lost in (0, len(MISSING[read.kind]))


def page_tail(read):
    read.begin()
    position = END - EVENT_RECORDS
    read.expected = [each for each in read.expected if each >= position]
    with opened(read.node.http_address("n1"), f"/topics/{read.topic}/tail?last={END}") as response:
        while int(position) < END:
            _, event, position = Events(response).next()
            read.offsets += [each["offset"] for each in event["records"] if "note" not in each]
            read.is_told |= any("note" in each for each in event["records"])


def backup(read):
    read.begin()
    backed_up(read.node, DirectoryTarget(read.path))
    with quorumlog.open(f"backup:{read.path}") as copy:
        consume(read, copy)


# Each reader, and whether it asks for offset 0 instead of the partition's start.
READERS = {
    "consumer from an offset": (partial(consumer, start=0), True),
    "consumer from the start": (partial(consumer, start="earliest"), False),
    "consumer from a time": (partial(consumer, start="-1d"), False),
    "backward consumer": (backward_consumer, False),
    "group member": (group_member, True),
    "queue": (queue, True),
    "table": (table, False),
    "Records.Consume": (partial(records, streams=False), True),
    "Records.ConsumeStream": (partial(records, streams=True), True),
    "Records, whole topic": (whole_topic, True),
    "HTTP pages": (http_pages, True),
    "HTTP events": (http_events, True),
    "scan from an offset": (partial(scan, start=0), True),
    "scan from the start": (partial(scan, start="earliest"), False),
    "Kafka": (partial(kafka, version=12), True),
    "older Kafka": (partial(kafka, version=10), True),
    "page, oldest first": (partial(page_search, order="oldest"), False),
    "page, newest first": (partial(page_search, order="newest"), False),
    "page, following": (page_tail, False),
    "backup": (backup, False),
}


@pytest.mark.parametrize("kind", MISSING)
@pytest.mark.parametrize("name", READERS)
@pytest.mark.sample(2)
def test_a_reader_gets_what_exists_and_is_told_what_it_misses(node, tmp_path, name, kind):
    reader, has_position = READERS[name]
    with Client(node.servers) as client:
        read = Read(node, client, kind, tmp_path)
        reader(read)
    assert read.offsets == read.expected
    assert read.is_told == (kind.startswith("lost") or (kind == "trimmed" and has_position))
