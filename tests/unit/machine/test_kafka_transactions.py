"""Kafka transactions in the state machine. tests/cluster/kafka has what a client can reach."""

import random
from collections import Counter

import pytest

from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from quorumlog.node.machine.group import groups, offsets
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.producer import kafka_transactions as transactions
from quorumlog.node.machine.producer import producers
from quorumlog.node.machine.producer.kafka_transactions import EXHAUSTED_EPOCH
from quorumlog.node.machine.producer.producers import RECENT_MS
from quorumlog.node.machine.result import Refused
from quorumlog.proto import entry_pb2 as pb
from quorumlog.proto.batch import ENCODING_KAFKA
from quorumlog.proto.entry import entry_parts
from quorumlog.proto.reason import Reason
from quorumlog.storage.format import KIND_COMMANDS, STARTS_SEGMENT
from quorumlog.storage.format.frame import Frame
from tests.support.commands import append, create, delete, machine_on_log, open_producer, transaction
from tests.support.machine.operations import switch, unchanged, verdict, write

TOPIC = 1
OK = "ok"


class Cluster:
    """Applies one command per entry. An outcome is OK, the name of a full table, or another Reason."""

    def __init__(self, node, level=NEWEST_LEVEL):
        self.node, self.machine, self.time_ms = node, node.machine, 1_000
        node.entry(create("orders", 4), level=level)

    def run(self, command=None, **operation):
        self.result = self.node.one(command or ((pb.Operation(**operation),), ()), self.time_ms)
        return (self.result.full_table or self.result.reason) if isinstance(self.result, Refused) else OK

    def rewind(self, time_ms):
        header, self.time_ms = pb.EntryHeader(rewinds=True, commands=[{}]), time_ms
        parts, log = entry_parts(time_ms, NEWEST_LEVEL, [header.SerializeToString()], []), self.node.log
        self.node.take(
            Frame.build(log.last_index + 1, 1, KIND_COMMANDS, parts, STARTS_SEGMENT, log.last_chain)
        )

    def group(self, name):
        if self.machine.groups.named(name) is None:
            self.run(create_group={"name": name})
            self.run(sync_group={"group_id": self.result[0].group_id})
        return self.machine.groups.named(name)

    def trim(self, *starts, topic=TOPIC):
        return self.run(move_starts={"topics": [{"topic_id": topic, "start_offsets": starts}]})

    @property
    def names(self):
        return sorted(each.name for each in self.machine.kafka_transactions)

    @property
    def first(self):
        return self.machine.topics.with_id(TOPIC).partitions[0]


class Instance:
    """One instance of a transactional id."""

    def __init__(self, cluster, name="tx"):
        self.cluster, self.name, self.ids, self.sequences = cluster, name, (0, 0), Counter()
        self.started = self.init()

    @property
    def state(self):
        return self.cluster.machine.kafka_transactions.named(self.name)

    @property
    def aborted(self):
        return [each[:2] for each in self.cluster.machine.transaction_index.aborted((TOPIC, 0))[self.ids[0]]]

    @property
    def named_ids(self):
        return {"name": self.name, "producer_id": self.ids[0], "epoch": self.ids[1]}

    @property
    def sender(self):
        return {**self.named_ids, "known_index": self.cluster.machine.applied_index}

    def init(self):
        outcome = self.cluster.run(init_transactions=self.named_ids)
        if outcome == OK:
            self.ids = self.cluster.result[0].producer_id, self.cluster.result[0].epoch
            self.sequences.clear()
        return outcome

    def add(self, *partitions, groups=(), topic=TOPIC):
        added = [{"topic_id": topic, "partition": each} for each in partitions]
        return self.cluster.run(
            add_to_transaction={"sender": self.sender, "partitions": added, "groups": groups}
        )

    def produce(self, partition=0, topic=TOPIC, key_hashes=()):
        command = append(topic, partition=partition, producer=(*self.ids, self.sequences[topic, partition]))
        command[0][0].append.MergeFrom(
            pb.Append(transactional_id=self.name, batch={"encoding": ENCODING_KAFKA}, key_hashes=key_hashes)
        )
        outcome = self.cluster.run(command)
        self.sequences[topic, partition] += outcome == OK
        return outcome

    def write(self, *partitions, commits=None):
        assert {self.add(*partitions), *map(self.produce, partitions)} == {OK}
        assert commits is None or self.end(commits=commits) == OK

    def stage(self, group, *partitions, topic=TOPIC, metadata="", **commit):
        self.add(groups=[group.name])
        commit |= offsets_of(group, partitions, 7, topic, metadata)
        return self.cluster.run(stage_offsets={"sender": self.sender, "commits": [commit]})

    def end(self, *, commits=True):
        return self.cluster.run(end_transaction={"sender": self.sender, "commits": commits})


def offsets_of(group, partitions, offset, topic=TOPIC, metadata=""):
    columns = {"offsets": [offset] * len(partitions), "metadata": [metadata] * len(partitions)}
    return {"group_id": group.group_id, "topics": [{"topic_id": topic, "partitions": partitions, **columns}]}


@pytest.fixture
def cluster(tmp_path):
    with machine_on_log(tmp_path) as node:
        yield Cluster(node)


@pytest.fixture
def limit(monkeypatch):
    def lower(module=transactions, **limits):
        for name, value in limits.items():
            monkeypatch.setattr(module, name, value)

    return lower


def test_partitions_are_limited_per_transaction_and_in_total(cluster, limit):
    limit(MAX_PARTITIONS_PER_TRANSACTION=3, MAX_PARTITIONS=4)
    a, b = Instance(cluster, "a"), Instance(cluster, "b")
    assert a.add(0, 1, 2, groups=["g"]) is Reason.TRANSACTION_TOO_LARGE
    assert a.state.transaction is None
    assert [a.add(0, 1, groups=["g"]), a.add(2)] == [OK, Reason.TRANSACTION_TOO_LARGE]
    assert [b.add(0, 1), cluster.result.reason] == ["transaction_partitions", Reason.BUSY]
    assert [b.add(0), b.add(0), a.add(1), a.end(), b.add(1, 2)] == [OK] * 5


def test_an_open_transaction_reserves_its_aborted_ranges_until_a_trim_frees_them(cluster, limit):
    limit(MAX_RANGES=2)
    a, b = Instance(cluster, "a"), Instance(cluster, "b")
    a.write(0, commits=False)
    a.write(0)
    assert [b.add(1), a.end(commits=False), b.add(1)] == ["aborted_ranges", OK, "aborted_ranges"]
    assert [cluster.trim(1), b.add(1), b.add(2)] == [OK, OK, "aborted_ranges"]
    assert a.aborted == [(2, 3)]


def test_a_rewrite_removes_only_the_ranges_that_were_aborted_before_it_began(cluster):
    a = Instance(cluster)
    a.write(0, commits=False)
    a.write(0)
    cluster.run(redact={"topic_id": TOPIC, "rewrites": True})
    a.end(commits=False)
    assert a.aborted == [(0, 1), (2, 3)]
    cluster.machine.redactions.log_starts_at(cluster.machine.applied_index + 1)
    assert cluster.run(redact={"topic_id": TOPIC, "done": True}) == OK
    assert a.aborted == [(2, 3)]


@pytest.mark.parametrize(("order", "counts"), [("prp", [0, 1, 1]), ("rpr", [1, 1, 1]), ("ppr", [0, 0, 1])])
def test_only_a_key_rotation_counts_as_records_under_an_older_key(cluster, order, counts):
    purge, rotation = {"redact": {"topic_id": TOPIC, "rewrites": True}}, {"use_key": {"rewrite": True}}
    for step, count in zip(order, counts, strict=True):
        assert cluster.run(**(purge if step == "p" else rotation)) == OK
        assert cluster.machine.redactions.rotating_count == count


def test_offsets_are_limited_per_transaction_and_in_total(cluster, limit):
    limit(offsets, MAX_PENDING_PER_TRANSACTION=2, MAX_PENDING=3, MAX_ALL_METADATA=300)
    a, b, group = Instance(cluster, "a"), Instance(cluster, "b"), cluster.group("g")
    assert [a.stage(group, 0, 1), a.stage(group, 1), a.stage(group, 2)] == [
        OK,
        OK,
        Reason.TRANSACTION_TOO_LARGE,
    ]
    assert [b.stage(group, 2, 3), cluster.result.reason] == ["transaction_offsets", Reason.BUSY]
    assert [each.stage(group, 1, metadata="m" * 200) for each in (a, b)] == [OK, "offset_metadata_bytes"]
    assert [a.end(commits=False), b.stage(group, 2, 3)] == [OK, OK]


def test_only_an_idle_id_that_was_long_unused_is_evicted(cluster, limit):
    limit(MAX_IDS=3)
    cluster.run(open_producer(name="native"))
    busy, older, newer = (Instance(cluster, name) for name in ("busy", "older", "newer"))
    busy.write(0)
    assert [Instance(cluster, "new").started, cluster.result.reason] == ["transactional_ids", Reason.BUSY]
    cluster.time_ms += RECENT_MS
    Instance(cluster, "new").add(0)
    assert cluster.names == ["busy", "new", "newer"]
    assert [older.add(0), newer.add(0)] == [Reason.UNKNOWN_PRODUCER, OK]
    cluster.time_ms += RECENT_MS
    assert [Instance(cluster, "older").started, busy.end()] == ["transactional_ids", OK]
    assert cluster.machine.producers.has_name("native")


def test_native_producers_evict_no_transactional_id(cluster, limit):
    limit(producers, MAX_PRODUCERS=1, MAX_NAMES=1)
    Instance(cluster).write(0, commits=True)
    for name in ("", "", "a", "b"):
        cluster.time_ms += RECENT_MS
        assert cluster.run(open_producer(name=name)) == OK
    assert cluster.names == ["tx"]


def test_only_idle_producers_lose_their_sequences(cluster, limit):
    limit(MAX_STREAMS=2)
    busy, idle, other = (Instance(cluster, name) for name in ("busy", "idle", "other"))
    busy.write(0)
    idle.write(0, commits=True)
    other.write(0, 1)
    assert [len(each.state.streams) for each in (busy, idle, other)] == [1, 0, 2]
    assert idle.add(0) == "transaction_partitions"
    busy.sequences.clear()
    assert [busy.produce(), cluster.result[0].duplicate, other.end()] == [OK, True, OK]
    idle.write(0, commits=True)  # with its next sequence, in the same epoch


def test_a_name_belongs_to_one_kind_of_producer_until_it_is_forgotten(cluster):
    cluster.run(open_producer(name="native"))
    assert Instance(cluster, "native").started is Reason.PERMISSION_DENIED
    a = Instance(cluster)
    assert cluster.run(open_producer(name="tx")) is Reason.BAD_NAME
    assert cluster.run(open_producer(a.ids[0])) is Reason.UNKNOWN_PRODUCER
    assert cluster.run(append(TOPIC, producer=(*a.ids, 0))) is Reason.UNKNOWN_PRODUCER
    cluster.run(abort_transaction={"name": "tx", "forgets": True})
    assert cluster.run(open_producer(name="tx")) == OK


@pytest.mark.parametrize("times_out", [False, True])
def test_the_last_epoch_is_followed_by_a_new_producer_id(cluster, times_out):
    a = Instance(cluster)
    a.state.epoch = EXHAUSTED_EPOCH - 1
    old = a.ids = a.ids[0], a.state.epoch
    a.write(0)
    if times_out:
        cluster.run(abort_transaction={"name": "tx"})
        a.ids = old[0], EXHAUSTED_EPOCH
        assert {a.add(0), a.produce(), a.end()} == {Reason.FENCED_PRODUCER}
        a.ids = 0, 0
    assert [a.init(), a.ids] == [OK, (old[0] + 1, 0)]
    assert (cluster.first.stable_offset, cluster.machine.transaction_index.range_count) == (2, 1)
    a.write(0, commits=True)
    new, a.ids = a.ids, old
    assert {a.add(0), a.produce(), a.end()} == {Reason.UNKNOWN_PRODUCER}
    assert [a.init(), a.ids] == ([Reason.FENCED_PRODUCER, old] if times_out else [OK, new])  # a retry


@pytest.mark.parametrize("commits", [False, True])
def test_neither_a_limit_nor_a_rebalance_refuses_the_end(cluster, limit, commits):
    a, group = Instance(cluster), cluster.group("g")

    def rebalance(number, name):
        sync = {"generation": {"number": number, "size": 1}, "members": [{"kafka_id": name}]}
        assert cluster.run(sync_group={"group_id": group.group_id, **sync}) == OK

    rebalance(1, "a")
    a.write(0, 1)
    member = {"member_id": next(iter(group.members)), "generation": 1}
    assert a.stage(group, 0, metadata="m" * 200, **member) == OK
    rebalance(2, "b")
    assert a.stage(group, 1, **member) is Reason.UNKNOWN_MEMBER
    limit(MAX_IDS=0, MAX_STREAMS=0, MAX_PARTITIONS=0, MAX_PARTITIONS_PER_TRANSACTION=0, MAX_RANGES=0)
    limit(offsets, MAX_PENDING=0, MAX_PENDING_PER_TRANSACTION=0, MAX_ALL_METADATA=0)
    limit(groups, MAX_GROUPS=0, MAX_PARTITIONS=0)
    assert a.end(commits=commits) == OK
    assert group.topics[TOPIC].offset(0) == (7 if commits else None)


def test_a_group_with_pending_offsets_neither_expires_nor_changes_its_kind(cluster):
    a, group = Instance(cluster), cluster.group("g")
    join = {"group_id": group.group_id, "uuid": bytes(16), "lease_ms": 5_000}
    a.stage(group, 0)
    for emptied_ms in (0, group.emptied_ms):
        deletion = {"group_id": group.group_id, "emptied_ms": emptied_ms}
        assert cluster.run(delete_group=deletion) is Reason.GROUP_NOT_EMPTY
    assert cluster.run(join_group=join) is Reason.BUSY
    assert [a.end(), cluster.run(join_group=join), a.stage(group, 0)] == [OK, OK, Reason.GROUP_NOT_EMPTY]


def test_deleting_a_topic_releases_what_transactions_held_of_it(cluster):
    a, group, machine = Instance(cluster), cluster.group("g"), cluster.machine
    a.write(0, commits=False)
    a.write(0)
    a.stage(group, 0)
    cluster.run(delete(TOPIC))
    assert (machine.transaction_index.range_count, machine.pending_offsets.count) == (0, 0)
    assert [cluster.run(delete_group={"group_id": group.group_id}), a.end()] == [OK, OK]
    assert machine.kafka_transactions.partition_count == 0


def test_a_key_guard_holds_across_a_marker_and_an_aborted_write_counts(cluster):
    a = Instance(cluster)
    outcomes = cluster.run(switch(on=True)), cluster.run(write(7)), a.add(0), a.produce(key_hashes=[8])
    assert {*outcomes, a.end(commits=False), cluster.run(write(9))} == {OK}
    assert [verdict(cluster.node.one(unchanged(key, 1))) for key in (7, 8, 9)] == [
        "held",
        "changed",
        "changed",
    ]


def test_a_rewind_caps_the_times_of_transactions(cluster, limit):
    limit(MAX_IDS=2)
    cluster.time_ms = 10 * RECENT_MS
    a, _ = Instance(cluster), Instance(cluster, "idle")
    a.write(0)
    cluster.rewind(5_000)
    assert (a.state.transaction.began_ms, a.state.active_ms) == (5_000, 5_000)
    assert cluster.machine.transaction_index.compactable_until_ms(TOPIC, 0) == 4_999
    cluster.time_ms += RECENT_MS
    assert Instance(cluster, "new").started == OK


def random_step(rng, cluster, instances):
    name, number, machine = rng.choice("abcde"), rng.randrange(2), cluster.machine
    if name not in instances or rng.random() < 0.05:
        instances[name] = Instance(cluster, name)
    own, group, topic = instances[name], cluster.group(rng.choice("gh")), rng.choice(list(machine.topics))
    topic_id, starts = topic.topic_id, [rng.randint(0, each.next_offset) for each in topic.partitions]
    cluster.time_ms += rng.choice((0, 1, RECENT_MS // 4))
    weights = {
        lambda: own.add(number, topic=topic_id) and own.produce(number, topic_id): 16,
        lambda: own.stage(group, number, topic=topic_id, metadata=name, deletes=rng.random() < 0.2): 8,
        lambda: own.end(commits=rng.random() < 0.5): 8,
        lambda: instances.pop(name) if own.init() != OK else None: 4,
        lambda: cluster.run(abort_transaction={"name": name, "forgets": rng.random() < 0.5}): 1,
        lambda: cluster.run(commit_offsets=offsets_of(group, [number], 3, topic_id)): 1,
        lambda: cluster.run(seek_group=offsets_of(group, [number], starts[number], topic_id)): 1,
        lambda: cluster.run(delete_group={"group_id": group.group_id}): 1,
        lambda: cluster.run(append(topic_id, partition=number)): 1,
        lambda: cluster.trim(*starts, topic=topic_id): 1,
        lambda: cluster.rewind(max(1, cluster.time_ms - RECENT_MS)): 1,
        lambda: (cluster.run(delete(topic_id)), cluster.run(create(topic.name, 2))): 0.5,
    }
    rng.choices(list(weights), weights.values())[0]()


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, *(pytest.param(each, marks=pytest.mark.slow) for each in (1, 2, 3))])
def test_a_machine_that_is_restored_at_any_entry_stays_identical(tmp_path, limit, seed):
    limit(MAX_IDS=4, MAX_STREAMS=4, MAX_STREAMS_PER_PRODUCER=2, MAX_PARTITIONS=9, MAX_RANGES=12)
    rng, instances, captures = random.Random(seed), {}, []
    with machine_on_log(tmp_path / "steady") as steady, machine_on_log(tmp_path / "restored") as restored:
        take = steady.take

        def take_in_both(frame):
            if rng.random() < 0.2:
                state, restored.machine = restored.machine.snapshot(), LogMachine(restored.log.offset_indexes)
                restored.machine.restore(frame.index, state)
            if frame.starts_segment:
                restored.machine.begin_segment(frame.index)
            results = take(frame)
            assert restored.machine.apply(frame) == results
            captures.append((steady.machine.capture(), restored.machine.snapshot()))
            assert stable_offsets(restored.machine) == stable_offsets(steady.machine)
            return results

        steady.take = take_in_both
        cluster = Cluster(steady)
        cluster.run(create("other", 2))
        for _ in range(200):
            random_step(rng, cluster, instances)
    assert [n for n, (capture, state) in enumerate(captures) if capture.to_bytes() != state] == []
    states = [pb.StateSnapshot.FromString(state) for _, state in captures]
    assert any(each.aborted and each.open for state in states for each in state.partition_transactions)
    assert any(state.pending_offsets for state in states)


def stable_offsets(machine):
    return [each.stable_offset for topic in machine.topics for each in topic.partitions]


def test_a_request_that_a_later_one_has_overtaken_is_refused(cluster):
    producer = Instance(cluster)
    delayed = producer.sender
    producer.write(0, commits=True)
    producer.write(1)
    assert cluster.run(end_transaction={"sender": delayed}) is Reason.STALE_EPOCH
    assert producer.end() == OK


def test_a_transaction_takes_only_partitions_and_groups_that_exist(cluster):
    producer, group = Instance(cluster), cluster.group("billing")
    assert producer.add(4) is Reason.UNKNOWN_PARTITION
    assert producer.add(0, topic=99) is Reason.UNKNOWN_TOPIC
    assert cluster.run(delete_group={"group_id": group.group_id}) == OK
    assert producer.stage(group, 0) is Reason.UNKNOWN_GROUP


def test_a_timeout_does_not_abort_a_later_transaction(cluster):
    producer = Instance(cluster)
    producer.write(0)
    timeout = {"name": "tx", "stamp": producer.state.transaction.stamp}
    assert producer.end() == OK
    producer.write(0)
    assert cluster.run(abort_transaction=timeout) is Reason.STALE_EPOCH
    assert producer.end() == OK


def test_a_transactional_producer_cannot_write_outside_a_transaction(cluster):
    command = append(TOPIC, producer=(*Instance(cluster).ids, 0))
    command[0][0].append.batch.encoding = ENCODING_KAFKA
    assert cluster.run(command) is Reason.BAD_REQUEST
    assert cluster.first.next_offset == 0


def test_another_client_takes_over_a_transactional_id_only_with_a_grant(cluster):
    assert cluster.run(init_transactions={"name": "tx", "identity": "shop"}) == OK
    assert cluster.run(init_transactions={"name": "tx", "identity": "bank"}) is Reason.PERMISSION_DENIED
    assert cluster.run(init_transactions={"name": "tx", "identity": "bank", "granted": True}) == OK


def test_a_rewind_of_the_clock_reaches_the_last_transaction_of_a_native_producer(cluster):
    for number, cluster.time_ms in ((1, 1_000), (2, 9_000)):
        cluster.run(open_producer(name=f"relay-{number}"))
        assert cluster.run(transaction(1, producer=(number, 0))) == OK
    cluster.rewind(5_000)
    assert [(each.used_ms, each.last.time_ms) for each in cluster.machine.producers.named()] == [
        (1_000, 1_000),
        (5_000, 5_000),
    ]
