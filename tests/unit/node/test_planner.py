"""The cleaner's planner: facts in, plan out."""

from dataclasses import replace

import pytest

from quorumlog.node.cleaner import layout, planner
from quorumlog.node.cleaner.cleaner import CleanerLag
from quorumlog.node.cleaner.facts import Backlog, File, Usage
from quorumlog.node.cleaner.plan import Piece
from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.node.machine.archive.redactions import RedactedRecords
from quorumlog.node.machine.topics import TopicSettings
from quorumlog.proto import entry_pb2
from quorumlog.storage.catalogue.archived_topic import NOT_ARCHIVED
from tests.support.node.planner import MIB, archive_of, file_of, log_of, topic_of

COMPACT = TopicSettings(cleanup=entry_pb2.CLEANUP_COMPACT)
NO_REPLAY = RetentionLimits(replay_bytes=0)


def start_of(facts):
    drop = planner.plan(facts).drop
    return drop and drop.base


def rewritten(facts):
    return [(each.topic.topic_id, each.compaction is not None) for each in planner.plan(facts).rewrites]


def test_the_topics_with_half_of_the_aborted_ranges_are_rewritten_once():
    facts = log_of(RetentionLimits(), *map(topic_of, (1, 2, 3)), aborted_ranges={1: 3, 2: 4, 3: 2})
    assert planner.plan(facts).erasures == [2, 1]
    facts.topics[2] = topic_of(2, hidden=RedactedRecords(50, {}, changes_key=True))
    assert planner.plan(facts).erasures == [1]


@pytest.mark.parametrize(
    ("limits", "expected"),
    [
        (RetentionLimits(), None),
        (RetentionLimits(size_bytes=1000), None),
        (RetentionLimits(size_bytes=999), None),
        (RetentionLimits(size_bytes=900), 20),  # the rest is large enough
        (RetentionLimits(size_bytes=701), 20),
        (RetentionLimits(size_bytes=700), 30),
        (RetentionLimits(size_bytes=1), 40),  # never the active segment
        (RetentionLimits(age_s=10), None),
        (RetentionLimits(age_s=9), 20),
        (RetentionLimits(age_s=7.999), 20),
        (RetentionLimits(age_s=7), 30),
        (RetentionLimits(size_bytes=700, age_s=100), 30),  # either is reason enough
        (RetentionLimits(size_bytes=10**9, age_s=1), 40),
        (NO_REPLAY, None),
    ],
)
def test_what_the_limits_of_the_log_take(limits, expected):
    drop = planner.plan(log_of(limits)).drop
    assert drop == (expected and (expected, {1: [expected - 10]}))


def test_a_young_segment_keeps_the_later_ones_and_an_empty_one_does_not():
    limits = RetentionLimits(age_s=5)
    assert start_of(log_of(limits, segments=[(100, 9000), (100, 1000)])) is None
    assert start_of(log_of(limits, segments=[(100, 1000), (100, 0), (100, 1000)])) == 40


def test_segments_go_together_up_to_a_snapshot():
    facts = log_of(RetentionLimits(age_s=7))
    facts.oldest_segments[1] = facts.oldest_segments[1]._replace(is_boundary=False)
    assert start_of(facts) == 20


def test_unreadable_segments_go_beyond_those_for_lagging_nodes():
    sizes = (1000, 900, 701, 700, 0)
    kept = [start_of(log_of(RetentionLimits(replay_bytes=size), topic_of(start=29))) for size in sizes]
    assert kept == [None, 20, 20, 30, 30], "one record of the third can be read"


def test_archived_records_and_deleted_topics_hold_no_segment():
    assert start_of(log_of(NO_REPLAY, topic_of(archived=archive_of(next_base=30)))) == 30
    assert start_of(replace(log_of(NO_REPLAY), topics={})) == 40


@pytest.mark.parametrize("limits", [RetentionLimits(size_bytes=1), RetentionLimits(age_s=1)])
def test_a_limit_moves_a_compacted_topic_out_of_its_way_without_compacting_it(limits):
    facts = log_of(limits, topic_of(1), topic_of(2, settings=COMPACT, backlog=Backlog(40, 30, 1000)))
    assert (start_of(facts), rewritten(facts)) == (None, [(2, False)])


def test_an_undo_holds_its_segments_against_limits_and_moves():
    archived = archive_of(next_base=40, before=NOT_ARCHIVED._replace(archived_ms=9000))
    for facts in (
        log_of(RetentionLimits(size_bytes=1), topic_of(archived=archived)),
        log_of(NO_REPLAY, topic_of(archived=archived), purges=[35]),
    ):
        plan = planner.plan(facts)
        (move,) = plan.rewrites
        assert (plan.drop, plan.drop_undos, move.layout.pieces) == (None, [], [])
        assert (move.undo.next_base, move.undo.pieces) == (40, [Piece([], [0], takes_log=True)])


def test_an_undo_holds_no_segment_without_its_records():
    archived = archive_of(next_base=40, before=NOT_ARCHIVED._replace(archived_ms=9000))
    facts = log_of(NO_REPLAY, topic_of(start=100, archived=archived), purges=[35])
    assert start_of(facts) == 40


def test_the_size_limit_takes_the_oldest_archive_files():
    files = [file_of(1, 3, ms=100), file_of(2, 6, ms=300), file_of(3, 5, ms=200)]
    topics = topic_of(1, archived=archive_of(*files[:2])), topic_of(2, archived=archive_of(files[2]))
    trims = [
        planner.plan(log_of(RetentionLimits(size), *topics, files=files)).trims
        for size in range(1000, 1400, 100)
    ]
    assert trims == [{1: [6], 2: [5]}, {1: [3], 2: [5]}, {1: [3]}, {}]


def test_records_that_are_in_a_segment_and_a_file_count_once():
    files = [file_of(1, 10, size=1000, next_base=20), file_of(2, 20, ms=3000, size=1000, next_base=30)]
    topic = topic_of(archived=archive_of(*files, next_base=30))
    assert planner.plan(log_of(RetentionLimits(1001), topic, files=files)).trims == {}


@pytest.mark.parametrize(("settings", "trims"), [(TopicSettings(), {1: [8]}), (COMPACT, {})])
def test_the_age_limit_takes_archived_records_but_spares_compacted_topics(settings, trims):
    file = file_of(1, 8)
    topic = topic_of(settings=settings, archived=archive_of(file), logged_from=[8], log_young_from=[9])
    assert planner.plan(log_of(RetentionLimits(age_s=100), topic, files=[file])).trims == trims


def test_a_purge_ends_the_active_segment_and_then_moves_everything_before_it():
    topics = (
        topic_of(1, hidden=RedactedRecords(45, {0: (5,)})),
        topic_of(2, settings=COMPACT),
        topic_of(3, start=30),
    )
    plan = planner.plan(log_of(RetentionLimits(), *topics, purges=[45]))
    assert (plan.rolls, plan.rewrites) == (True, [])
    facts = log_of(RetentionLimits(), *topics, purges=[25])
    assert rewritten(facts) == [(1, False), (2, False)]
    assert {each.layout.next_base for each in planner.plan(facts).rewrites} == {30}


def test_a_purge_ends_the_active_segment_if_no_snapshot_follows_it():
    facts = log_of(RetentionLimits(), purges=[35])
    assert not planner.plan(facts).rolls
    facts.oldest_segments[2] = facts.oldest_segments[2]._replace(is_boundary=False)
    assert planner.plan(facts).rolls


def test_a_purge_waits_for_one_round_of_compactions():
    due = topic_of(2, settings=COMPACT, backlog=Backlog(40, 10 * MIB, 1000))
    facts = log_of(RetentionLimits(), topic_of(1), due, purges=[25])
    assert rewritten(facts) == [(2, True)]
    assert rewritten(replace(facts, compacted_at=50, moved_at=60)) == [(1, False), (2, False)]
    assert rewritten(replace(facts, compacted_at=20, moved_at=22)) == [(2, True)], (
        "the next purge waits again"
    )


@pytest.mark.parametrize(
    ("hidden", "written"),
    [
        (RedactedRecords(7, {0: (4,)}), [2]),
        (RedactedRecords(7, {0: (2, 6)}), [1, 3]),
        (RedactedRecords(7, {0: (50,)}), []),
        (RedactedRecords(7, {}, changes_key=True), [1, 2, 3]),
    ],
)
def test_only_files_with_redacted_records_or_an_old_key_are_written_again(hidden, written):
    files = [file_of(1, 3), file_of(2, 6), file_of(3, 9)]
    topic = topic_of(archived=archive_of(*files), hidden=hidden)
    (move,) = planner.plan(log_of(RetentionLimits(), topic, files=files, purges=[7])).rewrites
    assert [file.sum for piece in move.layout.pieces for file in piece.files] == written
    assert (len(move.layout.parts), move.layout.redacted_through) == (3, 7)


def test_a_move_skips_the_records_that_the_same_plan_trims():
    topics = [topic_of(count, settings=TopicSettings(retention_records=count)) for count in (1, 85)]
    (move,) = planner.plan(log_of(RetentionLimits(), *topics, purges=[35])).rewrites
    assert move.layout.pieces == [Piece([], [15], takes_log=True)]


def test_a_move_merges_tiny_files_and_leaves_large_ones():
    files = [file_of(1, 3, size=10 * MIB), file_of(2, 6), file_of(3, 9)]
    facts = log_of(RetentionLimits(), topic_of(archived=archive_of(*files)), files=files, purges=[15])
    (move,) = planner.plan(facts).rewrites
    assert move.layout.parts == [(1, 10 * MIB), Piece(files[1:], [3], takes_log=True)]


@pytest.mark.parametrize("size", [17 << 10, 40_000, 300_000, 5 * MIB])
def test_moves_write_each_byte_at_most_four_times(size):
    files, written = [], 0
    for number in range(1, 2 + 70 * MIB // size):
        topic, logged = topic_of(archived=archive_of(*files)), layout.LoggedRecords(20, size, 0, [number])
        (piece,) = layout.moved(topic, topic.archived, {f.sum: f for f in files}, logged, 1 << 30).pieces
        merged = file_of(number, number, size=size + sum(each.size for each in piece.files))
        files[len(files) - len(piece.files) :] = [merged]
        written += merged.size
        assert written <= 4 * number * size
        assert len(files) <= 3 * layout.FAN_IN


def test_the_cleaner_is_behind_if_due_work_does_not_shrink_for_a_period():
    def alarms(due_bytes):
        watch = CleanerLag()
        return [second for second in range(0, 8000, 10) if watch.problems(due_bytes(second), second)]

    assert alarms(lambda second: 10_000 - second) == []
    assert alarms(lambda second: second % 1000) == []
    assert alarms(lambda second: 1 + second if second < 3620 else 0) == [3600, 3610]


def test_a_corrupt_file_stays_until_it_is_trimmed_and_holds_up_no_move():
    intact = file_of(2, 6)
    fields = {"archived": archive_of(file_of(1, 3), intact, file_of(3, 9)), "logged_from": [9]}
    (move,) = planner.plan(
        log_of(RetentionLimits(), topic_of(**fields), files=[intact], purges=[15])
    ).rewrites
    assert move.layout.parts == [(1, 100), (2, 100), (3, 100), Piece((), [9], takes_log=True)]
    for start, left in ((5, None), (6, [(3, 100)]), (9, [])):
        plan = planner.plan(log_of(RetentionLimits(), topic_of(start=start, **fields), files=[intact]))
        assert (plan.releases[1].layout.parts if plan.releases else None) == left
    redacted = topic_of(hidden=RedactedRecords(7, {0: (1,)}), **fields)
    plan = planner.plan(log_of(RetentionLimits(), redacted, files=[intact], purges=[7]))
    assert plan.blockers == ["topic t1: an archive file is corrupt"]


def test_a_nearly_full_disk_is_freed_in_steps_that_fit():
    usage = [Usage(20, 100, 10), Usage(30, 200, 10), Usage(40, 300, 10)]
    facts = log_of(RetentionLimits(), usage=usage)
    assert rewritten(facts) == []
    for free_bytes, next_base in ((MIB, 40), (40, 30), (20, 20)):
        (move,) = planner.plan(replace(facts, free_bytes=free_bytes)).rewrites
        assert move.layout.next_base == next_base
    assert "disk space to archive 10 live bytes" in planner.plan(replace(facts, free_bytes=10)).blockers[0]


def test_a_backup_postpones_every_deletion_unless_the_disk_is_nearly_full():
    limited = topic_of(1, settings=TopicSettings(retention_records=1))
    due = topic_of(2, start=30, settings=COMPACT, backlog=Backlog(40, 10 * MIB, 1000))
    facts = log_of(RetentionLimits(size_bytes=1), limited, due, is_backing_up=True)
    held, pressed = planner.plan(facts), planner.plan(replace(facts, free_bytes=MIB))
    assert (held.trims, held.drop, held.rewrites) == ({}, None, [])
    assert (pressed.trims, pressed.drop.base, len(pressed.rewrites)) == ({1: [99]}, 40, 1)


@pytest.mark.parametrize(("lag_ms", "is_due"), [(0, True), (5_000, True), (5_001, False)])
def test_moved_records_are_compacted_when_their_older_half_is_ready(lag_ms, is_due):
    file = File(1, 2 * MIB, [9], 1_000, 9_000, 10)
    settings = COMPACT._replace(min_compaction_lag_ms=lag_ms)
    facts = log_of(
        RetentionLimits(),
        topic_of(settings=settings, archived=archive_of(file), backlog=Backlog(10)),
        files=[file],
    )
    assert rewritten(facts) == [(1, True)] * is_due
