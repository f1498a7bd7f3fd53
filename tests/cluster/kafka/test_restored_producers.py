"""Every kind of producer outlives every kind of restore, and is fenced. None sends its cluster's id."""

import asyncio
import shutil
from contextlib import contextmanager

import grpc
import pytest
from kio.schema.errors import ErrorCode

from quorumlog.backup.restorer import restore
from quorumlog.backup.target import DirectoryTarget
from quorumlog.client import AsyncClient
from quorumlog.node.accept_directory import accept
from quorumlog.proto import service_pb2 as pb
from quorumlog.proto.batch import Record, encode_batch
from quorumlog.proto.service_pb2_grpc import LogStub
from quorumlog.testing.kafka import KafkaCluster
from tests.compat.golden import unpack
from tests.support.backups import back_up, silent
from tests.support.kafka.transactional import Transactional
from tests.support.kafka.wire import Wire, batch, values_of
from tests.support.records import Records, refused
from tests.support.waiting import eventually


class Site:
    """A running cluster, with connections to its leader."""

    def __init__(self, cluster, wire, records):
        self.cluster, self.wire, self.records = cluster, wire, records
        self.log = LogStub(records.channel)

    def back_up(self, target):
        async def make():
            async with AsyncClient(self.cluster.servers) as client:
                return await back_up(client, target)

        return asyncio.run(make())

    def init_idempotent(self, **ids):
        return self.wire.call("InitProducerId", 4, transactional_id=None, transaction_timeout=0, **ids)

    def produce_native(self, opened, sequence):
        header, body = encode_batch([Record(None, b"x", (), 0)])
        header.producer_id, header.producer_epoch, header.sequence = (
            opened.producer_id,
            opened.epoch,
            sequence,
        )
        request = pb.ProduceRequest(batches=[pb.TopicBatch(topic="t", header=header, body=body)])
        self.log.Produce(request)

    def produce_kafka(self, producer_id, sequence):
        return self.wire.produce("t", batch(b"x", producer=(producer_id, 0, sequence))).error_code


@contextmanager
def running(path, count=1, settings=None):
    with KafkaCluster(path, count, settings=settings) as cluster:
        leader = cluster.wait_leader()
        with Wire(cluster.kafka_address(leader)) as wire, Records(cluster.address(leader)) as records:
            site = Site(cluster, wire, records)
            eventually(lambda: not site.init_idempotent().error_code, "the cluster has its id")
            yield site


class Producers:
    """One producer of each kind, which has written a record."""

    def __init__(self, site, name):
        self.native = [site.log.OpenProducer(pb.OpenProducerRequest(name=each)) for each in ("", name)]
        for each in self.native:
            site.produce_native(each, 0)
        self.idempotent = site.init_idempotent().producer_id
        assert site.produce_kafka(self.idempotent, 0) == ErrorCode.none
        self.transactional = Transactional(site.wire, f"{name}-tx")
        self.transactional.write("t", b"x")
        self.transactional.commit()
        self.records = site.records.open()
        site.records.produce("t", b"x", producer_id=self.records, sequence=1)

    def check_kafka_fenced(self, site):
        assert site.produce_kafka(self.idempotent, 1) == ErrorCode.invalid_producer_epoch
        renewed = site.init_idempotent(producer_id=self.idempotent, producer_epoch=0)
        assert renewed.error_code == ErrorCode.invalid_producer_epoch
        self.transactional.wire = site.wire
        assert self.transactional.init() == ErrorCode.producer_fenced
        assert self.transactional.produce("t", b"x") == ErrorCode.invalid_producer_epoch

    def check_fenced(self, site):
        self.check_kafka_fenced(site)
        assert [*self.transactional.add("t"), self.transactional.end(False)] == [
            ErrorCode.producer_fenced
        ] * 2
        for each in self.native:
            with refused("FENCED_PRODUCER"):
                site.produce_native(each, 1)
            with refused("FENCED_PRODUCER"):
                site.log.OpenProducer(pb.OpenProducerRequest(producer_id=each.producer_id))
        with pytest.raises(grpc.RpcError) as raised:  # as of another cluster, or as fenced
            site.records.produce("t", b"x", producer_id=self.records, sequence=2)
        assert raised.value.code() is grpc.StatusCode.FAILED_PRECONDITION


@pytest.fixture
def original(tmp_path):
    """A backup, its location, and producers that it does and does not know."""
    target = DirectoryTarget(tmp_path / "backups")
    with running(tmp_path / "original") as site:
        site.wire.create("t")
        known = Producers(site, "known")
        return site.back_up(target), target, [known, Producers(site, "unknown")]


@pytest.mark.sample(4, reason="each case restores twice, and checks the same fence")
@pytest.mark.parametrize(
    ("second", "count"), [("same backup", 1), ("same backup", 3), ("its backup", 1), ("disk image", 1)]
)
def test_two_restores_fence_all_earlier_producers(tmp_path, original, second, count):
    backup, target, earlier = original

    def restore_to(name):
        for node_id in ("n1", "n2", "n3")[:count]:
            restore(backup, target, tmp_path / name / node_id, node_id, backup.cluster, silent)

    def check(site):
        new = [Producers(site, "known"), Producers(site, f"after-{len(earlier)}")]
        for each in earlier:
            each.check_fenced(site)
        earlier.extend(new)

    restore_to("first")
    if second == "disk image":
        shutil.copytree(tmp_path / "first", tmp_path / "second")
        accept(tmp_path / "second" / "n1", "it keeps the directory's id")
    with running(tmp_path / "first", count) as site:
        check(site)
        if second == "its backup":
            backup = site.back_up(target)
    if second != "disk image":
        restore_to("second")
    with running(tmp_path / "second", count) as site:
        check(site)


def test_a_cluster_that_was_restored_without_a_range_of_ids_fences_kafka_producers(tmp_path):
    accept(unpack("0.4.0/restored", tmp_path) / "n1", "it was unpacked")
    with running(tmp_path, settings={"cluster": "test"}) as site:
        site.wire.create("t")
        earlier_id = 100  # that release counted from 1, and no producer of the backup has this id
        assert site.produce_kafka(earlier_id, 1) == ErrorCode.invalid_producer_epoch
        renewed = site.init_idempotent(producer_id=earlier_id, producer_epoch=0)
        assert renewed.error_code == ErrorCode.invalid_producer_epoch
        Producers(site, "known")


@pytest.mark.parametrize("successor", ["rolled back", "empty"])
def test_a_cluster_that_lost_its_history_without_a_restore_reuses_no_id(tmp_path, successor):
    if successor == "rolled back":
        with running(tmp_path / "old"):
            pass
        shutil.copytree(tmp_path / "old" / "n1", tmp_path / "new" / "n1")
        accept(tmp_path / "new" / "n1", "the only copy")
    with running(tmp_path / "old") as site:
        survivor = site.init_idempotent().producer_id
    with running(tmp_path / "new") as site:
        site.wire.create("t")
        newcomer = site.init_idempotent().producer_id
        for producer_id, sequence in (newcomer, 0), (survivor, 1), (newcomer, 1):
            assert site.produce_kafka(producer_id, sequence) == ErrorCode.none
        assert len(values_of(site.wire.fetch("t"))) == 3
