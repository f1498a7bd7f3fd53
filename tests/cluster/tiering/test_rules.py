"""The decisions of tiered storage that need no store."""

import random
import subprocess
import sys
from dataclasses import replace

import pytest

from quorumlog.node.cleaner import planner
from quorumlog.node.cleaner.facts import LocalWindow
from quorumlog.node.cleaner.sweeper import Lists
from quorumlog.node.machine.archive.redactions import RedactedRecords
from quorumlog.node.machine.topics import TopicSettings
from quorumlog.storage.archive.archived_topic import NOT_ARCHIVED
from quorumlog.storage.archive.remote_file import ObjectName, prefix_of
from tests.unit.node.test_planner import MIB, RetentionLimits, archive_of, file_of, log_of, topic_of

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
    return replace(log_of(RetentionLimits(), topic, files=files), feature_level=4, **fields)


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
