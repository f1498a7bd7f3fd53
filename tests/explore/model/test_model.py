"""Samples of the model's runs. `make explore ONLY=model` draws more."""

from unittest.mock import patch

import pytest

from quorumlog.node.tiering import sweeper
from quorumlog.node.tiering.sweeper import DELAY_S
from tests.explore.model.machine import CAUSES, COMPACTED, KIB, MOMENTS, SMALL, TIERED, LogModel
from tests.explore.model.oracle import DAY_MS
from tests.explore.model.readers import READERS
from tests.explore.model.runs import Runs
from tests.explore.model.store import OUTAGES
from tests.support.seeds import seed_for


@pytest.mark.long(reason="it checks the model itself")
def test_the_drawn_runs_include_uploads():
    runs = Runs()
    runs.run(8, from_seed=8, shrinks=False)
    assert runs.passed >= 8
    assert runs.uploaded >= 1


@pytest.mark.sample(2, reason="its cases are more seeds of one search")
@pytest.mark.parametrize("half", [0, 1])
def test_only_what_may_go_is_missing_and_what_must_go_is_gone(half):
    runs = Runs()
    runs.run(8, from_seed=seed_for(f"model {half}"), shrinks=False)
    assert runs.passed >= 8


# Runs with Kafka transactions that are rarely drawn.


def write(name="", ending=None, size=10):
    """A batch for the first partition. A transaction also adds the others, which get only markers."""
    return [(b"ada", size)], (name, True, 1, ending) if name else None


@pytest.fixture
def model():
    """A committed value, then a transaction aborted with two batches, around the first of three open ones."""
    made = LogModel()
    batches = write("x", "commit"), write("x"), write("y"), write("x", "abort", None), write("x"), write("z")
    try:
        made.begin(
            segments={"log.segment_bytes": "64KiB"},
            file_bytes=1,
            has_keys=True,
            steps=("GROUP_BYTES", "STEP_S"),
            many_ranges=100,
            limits=[],
            topics=[(3, [], batches)],
        )
        yield made
    finally:
        made.teardown()


@pytest.mark.parametrize("kind", ["offline", "incremental"])
@pytest.mark.slow
def test_a_restore_aborts_what_was_open_even_if_it_committed_later(model, kind):
    model.back_up(kind=kind, ending="commit", which=0)
    model.back_up(kind="incremental", ending="commit", which=0)
    model.restore(which=0)
    model.produce(which=0, batches=[write("x", "commit")])


def test_a_range_outlasts_a_trim_into_it_and_a_rewrite_that_began_before_the_abort(model):
    model.trim(which=0, where=0, before=3)
    model.use_key(key_id="none", rewrite=True, pause_s=1)
    for pause_s in (0.5, 0.5, 6):
        model.end(which=0, ending="abort", pause_s=pause_s)


@pytest.mark.slow
def test_a_compaction_waits_for_open_records_and_passes_markers(model):
    model.seal(which=0, batches=[write(size=None)], is_narrow=False, then=COMPACTED[2])
    model.redact(which=0, redactions=[(2, 0), (3, 0)])  # an aborted record and an open one
    model.settle(jump_ms=0)
    model.read(which=0, readers=READERS[::-1], ending="abort", pause_s=6)
    model.undo(which=0)
    model.settle(jump_ms=0)


@pytest.mark.slow
def test_a_compaction_covers_a_partition_with_only_markers(model):
    model.create(topic=(3, [COMPACTED[1]], [write()]), pause_s=2)
    model.seal(which=1, batches=[write("w", "abort")], is_narrow=True, then=None)  # deletes the segments
    for _ in range(12):  # the next move would close a gap
        model.jump(jump_ms=0, pause_s=0.3)


@pytest.mark.parametrize("gap", ["marker", "aborted", "open"])
def test_pages_and_cursors_that_end_inside_a_large_batch_do_not_jump_to_the_gap_after_it(gap):
    """The log is not encrypted, so that a read loads only a part of the batch."""
    large = [(b"ada", 8 * KIB)] * 4, ("v", True, 1, "commit")
    after = {"marker": [], "aborted": [write("w", "abort")], "open": [write("w")]}[gap]
    made = LogModel()
    try:
        topics = [(1, [], [large, *after])]
        made.begin(SMALL, file_bytes=1 << 20, has_keys=False, many_ranges=100, limits=[], topics=topics)
        made.jump(jump_ms=0)  # each step compares all readers with the model
    finally:
        made.teardown()


# Runs with tiered storage.


@pytest.fixture
def tiered():
    """An encrypted topic with remote files, which hold committed, aborted and open records."""
    made = LogModel()
    try:
        made.begin(
            segments={"log.segment_bytes": "64KiB"},
            file_bytes=1 << 20,
            has_keys=True,
            many_ranges=100,
            limits=[("log.reclaim_within", 1000)],
            topics=[(2, [], [write(), write("x", "abort"), write("y")])],
            tiers=TIERED[0],
        )
        assert made.store.uploads
        yield made
    finally:
        made.teardown()


@pytest.mark.parametrize(("first", "cause"), list(zip(MOMENTS[:3] * 2, CAUSES, strict=False)))
@pytest.mark.slow
def test_objects_are_replaced_and_deleted_despite_kills(tiered, first, cause):
    tiered.interrupt_tiering(which=0, batches=[], first=first, cause=cause, second="deletion")
    tiered.settle(jump_ms=0)
    tiered.settle(jump_ms=8 * DAY_MS)
    tiered.purge()
    assert tiered.store.deletions


@pytest.mark.parametrize(("cause", "is_beside"), list(zip(CAUSES, [False, True] * 3, strict=False)))
@pytest.mark.slow
def test_a_copy_and_a_rollback_lose_nothing(tiered, cause, is_beside):
    tiered.take_snapshot()
    tiered.run_copy(which=0, cause=cause, is_beside=is_beside, runs_ms=2 * DAY_MS)
    tiered.roll_back(cause=cause, which=0, jump_ms=0)
    tiered.settle(jump_ms=0)


@pytest.mark.parametrize(("failing", "cause"), [(OUTAGES[2], "rotate"), (OUTAGES[4], "redact")])
@pytest.mark.slow
def test_an_erasure_is_not_done_while_the_store_fails(tiered, failing, cause):
    tiered.fail_store(which=0, failing=failing, cause=cause, pause_s=25)  # time for retries
    tiered.settle(jump_ms=0)
    tiered.redact(which=0, redactions=[(0, 6)])  # each retry has left a version


@pytest.mark.slow
def test_a_redaction_that_waits_for_two_sweeps_raises_no_alarm(tiered):
    with patch.object(sweeper, "DELAY_S", DELAY_S + 2):  # a sweep also takes time
        tiered.restart(is_killed=True)
        tiered.redact(which=0, redactions=[(0, 3 * DELAY_S)])


@pytest.mark.parametrize("kind", ["offline", "full"])
@pytest.mark.slow
def test_a_restored_cluster_neither_needs_nor_deletes_the_old_objects(tiered, kind):
    tiered.back_up(kind=kind, ending="commit", which=0)
    tiered.restore(which=0)
    tiered.alter(which=0, change=COMPACTED[1])
    tiered.settle(jump_ms=0)
