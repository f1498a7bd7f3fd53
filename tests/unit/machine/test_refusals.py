"""Commands that the services check first, so the state machine meets them only after a race.

It must refuse each of them, and change nothing.
"""

import pytest

from quorumlog.node.machine import access
from quorumlog.node.machine.group import groups, memberships, offsets
from quorumlog.node.machine.producer import producers
from quorumlog.node.machine.result import Refused
from quorumlog.node.machine.topics import KAFKA_CONFIGS_BYTES
from quorumlog.proto import entry_pb2 as pb
from quorumlog.proto.entry import UnknownEntry
from quorumlog.proto.reason import Reason
from quorumlog.storage.format.frame import Frame
from tests.support.commands import append, create, machine_on_log, open_producer, together, transaction
from tests.support.machine.groups import one

TOPIC, MISSING = 1, 99
GROUP, QUEUE, KAFKA_GROUP = (index << 12 for index in (2, 3, 4))
BAD = Reason.BAD_REQUEST
CONSUME = {"roles": ["consume"]}
VERIFIER = {"mechanism": "SCRAM-SHA-256"}


def join(group_id, name):
    uuid = name.encode() * 16
    return one(join_group={"group_id": group_id, "uuid": uuid, "topics": ["orders"], "lease_ms": 30_000})


def place(**fields):
    return {"topic_id": TOPIC, "partitions": [0], "offsets": [0], **fields}


def commit(*topics, **fields):
    return one(commit_offsets={"group_id": GROUP, "topics": topics, **fields})


def settle(**fields):
    return one(settle={"group_id": QUEUE, "topic_id": TOPIC, **fields})


def grant(clients="shop", **rights):
    return one(add_grant={"clients": clients, "rights": rights})


@pytest.fixture
def node(tmp_path):
    with machine_on_log(tmp_path) as made:
        for command in (
            create("orders", 2),
            one(create_group={"name": "billing"}),
            one(create_group={"name": "mailer", "kind": pb.GROUP_QUEUE}),
            one(create_group={"name": "kafka"}),
            one(sync_group={"group_id": KAFKA_GROUP, "members": [{"kafka_id": "a"}]}),
            join(QUEUE, "a"),
            one(set_role={"name": "auditor", "rights": CONSUME}),
            grant(roles=["auditor"]),
            open_producer(name="relay"),
            append(TOPIC, [b"x"] * 3, producer=(1, 0, 0)),
        ):
            (result,) = made.entry(command)
            assert not isinstance(result, Refused), result
        yield made


def refusal(node, command):
    """Return the name of the full table, or else the reason."""

    def tables():
        snapshot = pb.StateSnapshot.FromString(node.machine.snapshot())
        for topic in snapshot.topics:
            topic.written_at = 0  # the body of a refused append is in the log, too
        return {field.name: value for field, value in snapshot.ListFields() if field.message_type}

    before, result = tables(), node.one(command)
    assert isinstance(result, Refused), result
    assert tables() == before
    return result.full_table or result.reason


@pytest.mark.parametrize(
    "operation",
    [
        "assign_partitions",
        "take_partitions",
        "sync_group",
        "settle",
        "join_group",
        "leave_group",
        "commit_offsets",
        "seek_group",
    ],
)
def test_a_group_was_deleted(node, operation):
    node.one(one(delete_group={"group_id": GROUP}))
    assert refusal(node, one(**{operation: {"group_id": GROUP}})) is Reason.UNKNOWN_GROUP


REFUSED = {
    "offset of no topic": (commit(place(topic_id=MISSING)), Reason.UNKNOWN_TOPIC),
    "offset of no partition": (commit(place(partitions=[2])), Reason.UNKNOWN_PARTITION),
    "partition without offset": (commit(place(partitions=[0, 1])), BAD),
    "two offsets": (commit(place(), place()), BAD),
    "generation without member": (commit(place(granted_at=[1])), BAD),
    "long metadata": (commit(place(metadata=["x" * (offsets.MAX_METADATA_BYTES + 1)])), BAD),
    "reset under Kafka consumers": (one(seek_group={"group_id": KAFKA_GROUP}), Reason.GROUP_NOT_EMPTY),
    "job of no topic": (settle(topic_id=MISSING), Reason.UNKNOWN_TOPIC),
    "job of no partition": (settle(partition=2), Reason.UNKNOWN_PARTITION),
    "unknown kind of group": (one(create_group={"name": "new", "kind": 77}), Reason.UNSUPPORTED),
    "unknown sync policy": (one(set_sync_policy={"policy": 77}), BAD),
    "long Kafka configs": (
        one(
            configure_topic={
                "topic_id": TOPIC,
                "settings": {"kafka_configs": "x" * (KAFKA_CONFIGS_BYTES + 1)},
            }
        ),
        BAD,
    ),
    "undo of no topic": (one(settle_archive={"topic_id": MISSING}), Reason.UNKNOWN_TOPIC),
    "upload to another bucket": (
        one(archive_topic={"topic_id": TOPIC, "next_base": 1, "uploaded": [7], "bucket": "s3://old"}),
        BAD,
    ),
    "redaction of other files": (one(redact={"topic_id": TOPIC, "archived_at": 5}), Reason.BUSY),
    "abort of no id": (one(abort_transaction={"name": "tx"}), Reason.UNKNOWN_PRODUCER),
    "forgetting no producer": (one(forget_producers={"producer_ids": [1, MISSING]}), Reason.UNKNOWN_PRODUCER),
    "forgetting a busy producer": (
        one(forget_producers={"producer_ids": [1], "used_ms": 1}),
        Reason.STALE_EPOCH,
    ),
    "transaction of no producer": (transaction(1, producer=(MISSING, 0)), Reason.UNKNOWN_PRODUCER),
    "grant of no role": (grant(roles=["nobody"]), BAD),
    "grant without roles": (grant(), BAD),
    "grant without clients": (grant("", **CONSUME), BAD),
    "grant with an empty pattern": (grant(topics=[""], **CONSUME), BAD),
    "large grant": (grant(topics=["x" * access.MAX_BYTES], **CONSUME), BAD),
    "patterns beside a custom role": (grant(roles=["auditor"], topics=["orders"]), BAD),
    "removal of no grant": (one(remove_grant={"grant_id": MISSING}), BAD),
    "deletion of no role": (one(set_role={"name": "nobody"}), BAD),
    "deletion of a granted role": (one(set_role={"name": "auditor"}), BAD),
    "change of a built-in role": (one(set_role={"name": "consume", "rights": CONSUME}), BAD),
    "role of a custom role": (one(set_role={"name": "new", "rights": {"roles": ["auditor"]}}), BAD),
    "bad user name": (one(set_user={"name": "-", "verifiers": [VERIFIER]}), BAD),
    "deletion of no user": (one(set_user={"name": "ada"}), BAD),
    "large user": (one(set_user={"name": "ada", "verifiers": [{"salt": bytes(access.MAX_BYTES)}]}), BAD),
    "two verifiers of a kind": (one(set_user={"name": "ada", "verifiers": [VERIFIER] * 2}), BAD),
}


@pytest.mark.parametrize(("command", "reason"), REFUSED.values(), ids=REFUSED)
def test_an_invalid_command(node, command, reason):
    assert refusal(node, command) is reason


LARGE = {"name": "new", "settings": {"max_attempts": 3}}
LIMITS = [
    (groups, {"MAX_QUEUES": 1}, one(create_group={"name": "new", "kind": pb.GROUP_QUEUE}), "queues"),
    (groups, {"MAX_SETTINGS_BYTES": 1}, one(create_group=LARGE), BAD),
    (groups, {"LEVEL_3_GROUPS": 1, "MAX_ALL_SETTINGS": 1}, one(create_group=LARGE), "group_settings_bytes"),
    (memberships, {"MAX_MEMBERS_PER_GROUP": 1}, join(QUEUE, "b"), BAD),
    (access, {"MAX_GRANTS": 1}, grant(**CONSUME), "grants"),
    (access, {"MAX_ROLES": 1}, one(set_role={"name": "new", "rights": CONSUME}), "roles"),
    (access, {"MAX_USERS": 0}, one(set_user={"name": "ada", "verifiers": [VERIFIER]}), "users"),
    (producers, {"MAX_NAMES": 1}, open_producer(name="new"), "producer_names"),
    (producers, {"MAX_KEPT_STREAMS": 1}, append(TOPIC, partition=1, producer=(1, 0, 0)), "named_partitions"),
]


@pytest.mark.parametrize(("module", "limits", "command", "expected"), LIMITS)
def test_a_limit_is_reached(node, monkeypatch, module, limits, command, expected):
    for name, value in limits.items():
        monkeypatch.setattr(module, name, value)
    assert refusal(node, command) == expected


def test_a_name_with_a_mark_is_never_evicted_so_a_retry_cannot_help(node, monkeypatch):
    monkeypatch.setattr(producers, "MAX_NAMES", 1)
    assert node.one(open_producer(name="new")).reason is Reason.BUSY
    node.one(together(transaction(1, mark=5), append(TOPIC, producer=(1, 0, 3))))
    refused = node.one(open_producer(name="new"), time_ms=10 * producers.RECENT_MS)
    assert (refused.full_table, refused.reason) == ("producer_names", BAD)


def test_the_log_start_does_not_move_by_a_plan_for_other_archive_files(tmp_path):
    with machine_on_log(tmp_path, segment_entries=2) as node:
        node.entry(create("orders"))
        for _ in range(3):
            node.one(append(TOPIC))
        move = {"raft_index": 3, "archived_at": node.machine.archives.changed_at}
        assert refusal(node, one(move_log_start=move | {"archived_at": MISSING})) is BAD
        assert not isinstance(node.one(one(move_log_start=move)), Refused)


def test_an_entry_of_an_unknown_kind_stops_the_machine(node):
    applied = node.machine.applied_index
    with pytest.raises(UnknownEntry, match="0x7f"):
        node.machine.apply(Frame.build(applied + 1, 1, 0x7F, [b""], 0, node.log.last_chain))
    assert node.machine.applied_index == applied


def test_a_batch_under_the_previous_key_is_retried(node):
    node.one(one(use_key={"key_id": 7}))
    assert refusal(node, append(TOPIC)) is Reason.BUSY


def test_a_topic_with_remote_files_is_not_compacted(node):
    files = {"topic_id": TOPIC, "next_base": 1, "files": [7], "sizes": [100]}
    node.one(one(configure_topic={"topic_id": TOPIC, "settings": {"cleanup": pb.CLEANUP_COMPACT}}))
    node.one(one(set_bucket={"url": "s3://old"}))
    node.one(one(archive_topic={**files, "uploaded": [7], "bucket": "s3://old"}))
    replaces = node.machine.archives.topics[TOPIC].raft_index
    assert refusal(node, one(archive_topic={**files, "replaces": replaces, "newest_only": True})) is BAD
    assert refusal(node, one(set_bucket={"url": "s3://new"})) is BAD


def test_producers_that_transact_are_evicted_beyond_their_share_of_partitions(node, monkeypatch):
    monkeypatch.setattr(producers, "MAX_KEPT_STREAMS", 1)
    node.one(open_producer())
    first = together(transaction(1, producer=(2, 0)), append(TOPIC, producer=(2, 0, 0)))
    assert not isinstance(node.one(first), Refused)
    node.one(open_producer(), time_ms=2 * producers.RECENT_MS)
    assert refusal(node, transaction(2, producer=(2, 0))) is Reason.UNKNOWN_PRODUCER
