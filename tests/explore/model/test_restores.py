"""What the bucket alone restores, in runs of the model that are rarely drawn."""

import asyncio
import re
from unittest.mock import patch

import pytest

from quorumlog.backup.index import BackupError
from quorumlog.client import InvalidRequest
from quorumlog.node.cleaner import planner, transfers
from quorumlog.node.tiering import sweeper
from quorumlog.storage.errors import StoreUnavailable
from quorumlog.storage.tiering.bucket import Bucket
from quorumlog.storage.tiering.manifest import index_of, order_of
from tests.explore.model.kafka import raft_group_of
from tests.explore.model.machine import COMPACTED, LARGE, TIERED, UNTIERED, LogModel
from tests.explore.model.oracle import DAY_MS
from tests.explore.model.store import EVERYTHING, URL

pytestmark = pytest.mark.slow

PLAIN = [(b"ada", 10)], None
ABORTED = [(b"bob", 10)], ("x", False, 1, "abort")
OPEN = [(b"cy", 10)], ("y", False, 1, None)
OPEN_OFFSET = 4


@pytest.fixture
def model():
    """The topic "a", whose first object has two values of one key, an aborted record and an open one."""
    made = LogModel()
    try:
        topics = [(1, [], [PLAIN, PLAIN, ABORTED, OPEN])]
        made.begin({}, 1 << 20, True, [], topics, many_ranges=100, tiers=TIERED[0])
        yield made
    finally:
        made.teardown()


def restored(model, topic="a"):
    return [each.headers for each in model.world.run(model.restores().topic(topic))[1]]


def test_a_transaction_is_reported_while_open_and_restored_once_committed(model):
    report, read = model.world.run(model.restores().whole())
    assert OPEN_OFFSET not in [each.offset for each in read["a"]]
    assert [each["first"] for each in report["undecided"]] == [OPEN_OFFSET]
    model.end(which=0, ending="commit", pause_s=2)
    report, read = model.world.run(model.restores().whole())
    assert OPEN_OFFSET in [each.offset for each in read["a"]]
    assert report["undecided"] == []


def test_a_manifest_is_written_only_when_its_content_changes(model):
    model.settle(jump_ms=0)
    before = model.restores().manifests.keys()
    model.limit_log(change=("log.clean_undo", 20_000), pause_s=6)
    assert model.restores().manifests.keys() == before
    model.use_key(key_id="none", rewrite=False, pause_s=2)
    assert [each.state.key_id for each in model.restores().manifests.values()] == [0]


@pytest.mark.parametrize(
    "changes", [("redact", "delete"), ("untier", "redact"), ("commit", "compact", "redact")], ids="-".join
)
def test_no_manifest_brings_a_redacted_record_back(model, changes):
    model.restore_bucket(which=0, batches=[], restarts=True, changes=[(each, 6) for each in changes])


def test_an_older_manifest_omits_the_records_before_a_redacted_trimmed_one(model):
    model.restart(is_killed=False)
    model.trim(which=0, where=0, before=2)
    model.redact(which=0, redactions=[(1, 0)])
    model.restore_all()


def test_redacting_the_last_trimmed_record_erases_the_released_objects_before_it(model):
    model.tier(which=0, change=UNTIERED, batches=[PLAIN], pause_s=6)
    end = len(model.oracle.topics["a"].records)
    model.trim(which=0, where=0, before=end)
    model.redact(which=0, redactions=[(end - 1, 0)])
    model.settle(jump_ms=0)


def test_a_released_object_brings_no_aborted_record_back(model):
    model.tier(which=0, change=UNTIERED, batches=[], pause_s=6)
    with patch.object(planner, "MANY_RANGES", 1):
        model.settle(jump_ms=0)
    assert not raft_group_of(model.log).machine.transaction_index.range_count
    model.restore_all()


def test_an_object_is_restored_while_its_redacted_successor_is_local(model):
    before = [each.offset for each in model.world.run(model.restores().whole())[1]["a"]]
    with patch.object(sweeper, "DELAY_S", 30), patch.object(transfers, "uploads", lambda *_: []):
        model.redact(which=0, redactions=[(1, 6)])
        report, read = model.world.run(model.restores().whole())
    assert [each.offset for each in read["a"]][: len(before) - 1] == [x for x in before if x != 1]
    assert report["missing"] == []


@pytest.mark.parametrize("cause", ["delete", "untier"])
def test_a_topic_that_left_the_bucket_is_restored_until_its_objects_are_deleted(model, cause):
    before = restored(model)
    model.world.run(model._make_obsolete(model.oracle.topics["a"], cause))
    for _ in range(2):
        model.restart(is_killed=True, pause_s=6)
    assert restored(model) == before != []
    model.settle(jump_ms=8 * DAY_MS)
    with pytest.raises(BackupError):
        restored(model)
    assert not any(each.former.topics for each in model.restores().manifests.values())


def test_topics_of_one_name_are_chosen_by_id(model):
    before = restored(model)
    model.delete(which=0)
    model.create(topic=(1, [COMPACTED[0]], [PLAIN]), pause_s=2)
    assert restored(model) == before  # the new one is not in the bucket
    model.tier(which=0, change=TIERED[0], batches=[LARGE], pause_s=3)
    old, new = model.oracle.all_topics
    with pytest.raises(BackupError, match=f"(?s)a@{old}.*a@{new}"):
        restored(model)
    assert restored(model, f"a@{old}") == before
    assert restored(model, f"a@{new}")[0] == model.oracle.topics["a"].records[0].headers


def test_a_listed_id_outlasts_the_manifest_of_a_running_cluster(model):
    with pytest.raises(BackupError) as raised:
        restored(model, "unknown")
    (listed,) = re.findall(r"--id (\w+)", str(raised.value))
    model.produce(which=0, batches=[PLAIN], pause_s=2)
    assert model.world.run(model.restores().topic("a", listed))[1]


def test_an_older_manifest_does_not_replace_a_corrupt_one(model):
    model.restart(is_killed=False)
    model.redact(which=0, redactions=[(0, 0)])
    restores = model.restores()
    newest = max(filter(index_of, model.store.current))
    (model.store.directory / model.store.current[newest]).write_bytes(b"corrupt")  # the copy links to it
    with pytest.raises(BackupError, match=newest):
        model.world.run(restores.whole())


@pytest.mark.parametrize("delays", ["repeated", "late"])
def test_a_cluster_recognizes_its_manifests_however_late(model, delays):
    model.delay_puts(which=0, delays=delays, cause="redact", arrives=True)
    for _ in range(2):
        model.restart(is_killed=False)
        model.settle(jump_ms=0)
    model.deliver_puts()
    assert model.world.run(model.log.describe_tiering()).is_owner


@pytest.mark.parametrize("failing", [(), EVERYTHING], ids=["unadopted", "gone"])
def test_a_former_bucket_is_named_and_restores_no_later_redaction(model, caplog, failing):
    run = model.world.run
    folder = f"{URL}/{run(model.log.describe_tiering()).folder}/"
    model.tier(which=0, change=UNTIERED, batches=[], pause_s=6)
    with pytest.raises(InvalidRequest, match="tiering purge"):
        run(model.log.set_setting("tiering.bucket", "none"))
    if not failing:
        model.restart(is_killed=False)
    with patch.object(model.store, "failing", failing):
        run(model.log.set_setting("tiering.bucket", "none", abandon_objects=bool(failing)))
    assert folder in caplog.text
    model.restart(is_killed=False)
    caplog.clear()
    run(model.log.redact("a", 0, 0))
    assert folder in caplog.text
    run(asyncio.sleep(10))
    if failing:  # its manifest is outdated until the cluster returns to it
        run(model.log.set_setting("tiering.bucket", URL))
        run(model.log.describe_tiering())
        assert not max(model.restores().manifests.values(), key=order_of).releases.restorable
    else:
        with pytest.raises(BackupError):
            restored(model)
    with pytest.raises(InvalidRequest):
        run(model.log.set_setting("tiering.former_buckets", URL))
    run(model.log.set_setting("tiering.former_buckets", "none"))
    assert not raft_group_of(model.log).machine.tiering.former


@pytest.mark.parametrize("fault", ["throttled", "no response", "many pages"])
def test_a_listing_that_does_not_end_is_no_empty_bucket(model, fault):
    listed = Bucket.versions

    def versions(bucket, prefix):
        if fault == "many pages":
            yield from listed(bucket, prefix)
        raise StoreUnavailable("SlowDown") if fault == "throttled" else TimeoutError

    run = model.world.run
    model.tier(which=0, change=UNTIERED, batches=[], pause_s=6)
    advice = "tiering purge" if fault == "many pages" else "--abandon-objects"
    with patch.object(Bucket, "versions", versions):
        with pytest.raises(InvalidRequest, match=advice):
            run(model.log.set_setting("tiering.bucket", "none"))
        run(model.log.set_setting("tiering.bucket", "none", abandon_objects=True))
    with pytest.raises(BackupError):  # the objects are hidden from restores, even without a listing
        restored(model)


def test_a_purged_bucket_is_left_without_a_warning(model, caplog):
    model.delete(which=0)
    model.purge()
    caplog.clear()
    model.world.run(model.log.set_setting("tiering.bucket", "none"))
    assert URL not in caplog.text
    assert not raft_group_of(model.log).machine.tiering.former
