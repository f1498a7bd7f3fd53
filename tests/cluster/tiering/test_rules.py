"""The decisions of tiered storage that need no store."""

import random
import subprocess
import sys
from dataclasses import replace

import pytest

from quorumlog.node.cleaner import planner
from quorumlog.node.cleaner.facts import LocalWindow
from quorumlog.node.cleaner.transfers import is_catching_up
from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.node.machine.archive.redactions import RedactedRecords
from quorumlog.node.machine.topics import TopicSettings
from quorumlog.node.tiering.inventory import Lists
from quorumlog.node.tiering.ledger import Cause, Ledger
from quorumlog.node.tiering.ownership import Ownership
from quorumlog.proto.entry_pb2 import BucketManifest
from quorumlog.storage.catalogue.archived_topic import NOT_ARCHIVED
from quorumlog.storage.format.remote_file import ObjectName, prefix_of
from quorumlog.storage.tiering.coverage import Reach, covered, uncovered
from tests.support.node.planner import MIB, archive_of, file_of, log_of, topic_of

TIERED = TopicSettings(local_retention_ms=1)


@pytest.mark.parametrize("seed", range(20))
def test_no_state_however_old_deletes_an_object_that_is_needed(seed):
    rng, archives, topics, names, states = random.Random(seed), {}, set(), [], []
    for index in range(1, 200):
        topic_id = rng.choice([*topics, index])
        archived = archives.get(topic_id, NOT_ARCHIVED)
        if topic_id == index:
            topics.add(index)
        elif rng.random() < 0.05:
            topics.remove(topic_id)
            archives.pop(topic_id, None)
        else:  # some uploads are published at once, some by the topic's next entry, and some never
            names.append(ObjectName(b"id", topic_id, index, archived.raft_index))
            current = [x.stub for x in names if (x.topic_id, x.replaces) == (topic_id, archived.raft_index)]
            if rng.random() < 0.6:
                kept = frozenset(stub for stub in (*archived.remote, *current) if rng.random() < 0.8)
                archives[topic_id] = archived._replace(raft_index=index, remote=kept)
        states.append(Lists(index, set(topics), dict(archives)))
    for name in names:
        listed = [name.stub in each.archives.get(name.topic_id, NOT_ARCHIVED).remote for each in states]
        obsolete = [each.is_obsolete(name) for each in states]
        assert not any(listed[obsolete.index(True) :]) if any(obsolete) else name.topic_id in topics
    assert any(map(states[-1].is_obsolete, names))


def test_only_own_names_are_parsed_and_no_prefix_covers_a_sibling():
    name = ObjectName(b"\x01\xff", 12, 7, 30)
    assert ObjectName.parse(str(name)) == name
    assert str(name).startswith(prefix_of(name.folder, 12, 7))
    assert not str(name).startswith((prefix_of(name.folder, 1), prefix_of(b"\x01")))
    assert {ObjectName.parse(each) for each in ("notes.txt", f"{name}.bak", f"copy/{name}", f"a{name}")} == {
        None
    }


@pytest.mark.long
def test_a_node_without_a_bucket_imports_no_s3_client(tmp_path):
    program = (
        "import quorumlog, sys\n"
        "with quorumlog.open(sys.argv[1]) as log: log.create_topic('a'), log.settings()\n"
        "assert not {'boto3', 'botocore'} & sys.modules.keys()"
    )
    subprocess.run([sys.executable, "-c", program, tmp_path], check=True, timeout=120)


def facts_of(count, remote_count, settings=TIERED, hidden=None, **fields):
    """A topic with files of 100 MiB and ten records each; the oldest are remote, and the others are due."""
    files = [
        file_of(n + 1, 10 * n + 10, size=100 * MIB)._replace(is_remote=n < remote_count) for n in range(count)
    ]
    archived = archive_of(*files, next_base=40, remote=frozenset(range(1, remote_count + 1)))
    due = [file.sum for file in files[remote_count:]]
    window = LocalWindow(32 * MIB, 0, due, len(due) * 100 * MIB) if settings.is_tiered else LocalWindow()
    topic = topic_of(
        settings=settings, archived=archived, window=window, hidden=hidden, logged_from=[10 * count]
    )
    return replace(log_of(RetentionLimits(), topic, files=files), **fields)


def transfers(facts):
    pieces = (piece for each in planner.plan(facts).rewrites for piece in each.layout.pieces)
    return [("up" if piece.uploads else "down", piece.files[0].sum) for piece in pieces]


def test_a_round_uploads_a_bounded_part_of_the_backlog_unless_the_store_rests():
    assert transfers(facts_of(9, 2)) == [("up", 3), ("up", 4), ("up", 5)]
    assert transfers(facts_of(9, 2, is_store_resting=True)) == []


def test_many_redactions_download_a_few_files_at_a_time_and_stay_pending():
    hidden = RedactedRecords(4, {0: tuple(range(5, 90, 10))})
    facts = facts_of(9, 9, hidden=hidden)
    assert transfers(facts) == [("down", 1), ("down", 2)]
    assert planner.plan(facts).rewrites[0].layout.redacted_through == 0
    assert transfers(facts_of(9, 9, hidden=hidden, is_store_resting=True)) == []


def test_downloads_wait_for_the_upload_backlog():
    hidden = RedactedRecords(4, {0: (5,)})
    assert transfers(facts_of(9, 8, hidden=hidden, was_uploading=True)) == [("down", 1)]
    assert transfers(facts_of(9, 2, hidden=hidden, was_uploading=True))[0] == ("up", 3)


def test_a_file_with_a_redacted_record_is_not_uploaded():
    assert transfers(facts_of(3, 1, hidden=RedactedRecords(4, {0: (15,)}))) == [("up", 3)]


def test_files_come_back_only_while_they_fit():
    assert transfers(facts_of(9, 9, TopicSettings())) == [("down", 1), ("down", 2)]
    for free_mib in (256, 700):  # a download fits into the second, but would leave little for producers
        facts = facts_of(9, 9, TopicSettings(), free_bytes=free_mib * MIB, reserve_bytes=392 * MIB)
        plan = planner.plan(facts)
        assert plan.rewrites == []
        assert plan.blockers == ["topic t1: not enough disk space to download a remote file"]


def test_a_redaction_may_download_into_the_reserve():
    hidden = RedactedRecords(4, {0: (5,)})
    facts = facts_of(9, 9, hidden=hidden, free_bytes=392 * MIB, reserve_bytes=392 * MIB)
    assert transfers(facts) == [("down", 1)]


WEEK_MS = 7 * 86_400_000


def test_a_start_from_disk_waits_a_whole_grace_period_for_older_objects():
    started = Ownership.after_start(b"e", 100, WEEK_MS, None)
    assert [started.at(2 * WEEK_MS + each, WEEK_MS).is_owner for each in (-1, 0)] == [False, True]
    assert [started.may_delete(index, 0, WEEK_MS - 1) for index in (99, 100)] == [False, True]
    assert not started.may_delete(100, None, 9 * WEEK_MS)
    disputed = started.adopted().disputed(3 * WEEK_MS)
    assert not disputed.may_delete(100, 0, 9 * WEEK_MS)
    assert [disputed.at(4 * WEEK_MS + each, WEEK_MS).is_owner for each in (-1, 0)] == [False, True]


def test_a_cluster_that_restarts_every_day_deletes_what_has_waited_for_a_week():
    ownership = None
    for day in range(9):
        ownership = Ownership.after_start(b"e", 100, day * WEEK_MS // 7, ownership)
    until_ms = WEEK_MS // 7
    assert [ownership.may_delete(1, until_ms + each, until_ms) for each in (0, 1)] == [True, False]
    assert not ownership.at(8 * WEEK_MS // 7, WEEK_MS).is_owner


def test_the_ledger_tells_trims_from_rewrites_and_restarts_the_clock_for_a_deleted_topic():
    def lists(*files):
        return {1: NOT_ARCHIVED._replace(files=files, remote=frozenset(files))}

    ledger = Ledger(BucketManifest())
    for time_ms, files in enumerate([(1, 2, 3), (2, 3), (4, 3)]):
        ledger.follow(lists(*files), {1}, time_ms)
    assert ledger.released == {1: (1, 1, Cause.TRIMMED), 2: (1, 2, Cause.REWRITTEN)}
    assert list(dict(ledger.due(11, 10, 0))) == [1]
    ledger = Ledger(BucketManifest(releases=ledger.save()()))
    ledger.follow({}, (), 50)
    assert [list(dict(ledger.due(now_ms, 10, 5))) for now_ms in (54, 55)] == [[], [1, 2]]


def test_a_file_covers_removed_offsets_only_after_a_known_file():
    files = [Reach([2], [10]), Reach([20], [20]), None, Reach([35], [40])]
    ranges = [each[0] for each in covered(files, [5]) if each]
    assert uncovered(range(45), ranges) == [range(5), range(20, 35), range(40, 45)]


def test_uploads_hurry_when_they_are_behind_or_the_disk_is_nearly_full():
    def hurries(size_mib, free_mib):
        facts = facts_of(3, 2, free_bytes=free_mib * MIB, reserve_bytes=200 * MIB)
        return is_catching_up(
            facts, [each._replace(upload_bytes=size_mib * MIB) for each in planner.plan(facts).rewrites]
        )

    assert [hurries(64, 10_000), hurries(128, 10_000), hurries(64, 210)] == [False, True, True]


def test_a_file_without_a_partition_hides_no_gap_in_it():
    files = [None, Reach([5, 0], [9, 0]), Reach([0, 4], [0, 8])]
    assert list(covered(files, [0, 0]))[-1][1] == range(4, 8)
