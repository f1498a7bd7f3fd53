"""The streams of docs/use/event-sourcing.md, through a snapshot and every kind of deletion."""

import itertools
import json

import pytest

import quorumlog
from quorumlog.client import GuardFailed
from quorumlog.node.cleaner import cleaner
from tests.support.docs.pages import DOCS
from tests.support.docs.recipes import definitions
from tests.support.embedded.cleaning import SETTINGS
from tests.support.waiting import eventually

RECIPE = definitions(DOCS / "use" / "event-sourcing.md", "def load")
load, append = RECIPE["load"], RECIPE["append"]


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with quorumlog.open(tmp_path_factory.mktemp("log")) as log:
        yield log


@pytest.fixture
def log(shared):
    shared.create_topic("ledger")
    yield shared
    shared.delete_topic("ledger")


def add(log, key, *events, is_snapshot=False):
    """Append events, each followed by one of another entity. Return their offsets."""
    offsets = []
    for event in events:
        offsets.append(append(log, key, event, log.read_last("ledger", key), is_snapshot).offset)
        append(log, b"other", 0, log.read_last("ledger", b"other"))
    return offsets


def events(log, key):
    return load(log, key)[0]


@pytest.mark.parametrize("earlier", [(), (1,)])
def test_only_one_of_two_writers_of_an_entity_wins(log, earlier):
    add(log, b"ada", *earlier)
    _, newest = load(log, b"ada")
    add(log, b"alan", 9)
    append(log, b"ada", 2, newest)
    with pytest.raises(GuardFailed):
        append(log, b"ada", 3, newest)
    assert events(log, b"ada") == [*earlier, 2]


def test_a_stream_that_the_recipe_of_the_last_release_has_written_continues(log):
    with log.table("ledger") as table:
        first = table.put(b"ada", json.dumps({"event": 1, "previous": None}).encode())
        table.put(b"ada", json.dumps({"event": 2, "previous": first.offset}).encode())
    append(log, b"ada", 3, load(log, b"ada")[1])
    assert events(log, b"ada") == [1, 2, 3]


def test_a_stream_continues_across_added_partitions(log):
    for partitions in range(2, 6):
        append(log, b"ada", partitions, load(log, b"ada")[1])
        log.add_partitions("ledger", partitions, force=True)
    assert len({each.partition for each in log.read_key("ledger", b"ada")}) > 1
    assert events(log, b"ada") == [2, 3, 4, 5]


def test_a_trim_of_one_of_an_entitys_partitions_is_an_error(log):
    for partitions in range(2, 12):
        append(log, b"ada", partitions, load(log, b"ada")[1])
        log.add_partitions("ledger", partitions, force=True)
    first, *later, last = [each.partition for each in log.read_key("ledger", b"ada")]
    between = min(set(later) - {first, last})
    log.trim_topic("ledger", "latest", partition=between)
    with pytest.raises(LookupError, match="were deleted"):
        load(log, b"ada")


def test_a_redacted_event_is_an_error_unless_it_was_the_newest(log):
    offsets = add(log, b"ada", 0, 1, 2, 3)
    log.redact("ledger", 0, offsets[3])
    assert events(log, b"ada") == [0, 1, 2]
    log.redact("ledger", 0, offsets[1])
    with pytest.raises(LookupError, match="were deleted"):
        load(log, b"ada")


def test_an_erased_entity_is_new(log):
    add(log, b"ada", 1, 2)
    log.redact_key("ledger", b"ada")
    assert load(log, b"ada") == ([], None)


def test_a_trim_is_an_error_unless_a_snapshot_has_replaced_the_events(log):
    add(log, b"ada", 50, -20)
    add(log, b"alan", 7)
    (snapshot,) = add(log, b"ada", 30, is_snapshot=True)
    add(log, b"ada", 5)
    add(log, b"alan", 8)
    log.trim_topic("ledger", snapshot)
    assert events(log, b"ada") == [30, 5]
    with pytest.raises(LookupError, match="were deleted"):
        load(log, b"alan")
    add(log, b"alan", 15, is_snapshot=True)
    assert events(log, b"alan") == [15]


@pytest.mark.parametrize("order", list(itertools.permutations(["trim", "redact"])))
def test_a_redaction_does_not_hide_a_trimmed_event(log, order):
    offsets = add(log, b"ada", 50, 1, -20)
    steps = {
        "trim": lambda: log.trim_topic("ledger", offsets[0] + 1),
        "redact": lambda: log.redact("ledger", 0, offsets[1]),
    }
    for step in order:
        steps[step]()
    with pytest.raises(LookupError, match="were deleted"):
        load(log, b"ada")


def test_a_redacted_snapshot_is_an_error(log):
    add(log, b"ada", 50, -20)
    (snapshot,) = add(log, b"ada", 30, is_snapshot=True)
    add(log, b"ada", 5)
    log.redact("ledger", 0, snapshot)
    with pytest.raises(LookupError, match="were deleted"):
        load(log, b"ada")


@pytest.mark.slow
def test_a_compaction_is_an_error(tmp_path, monkeypatch):
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)
    with quorumlog.open(tmp_path, settings=SETTINGS) as log:
        log.create_topic("ledger")
        add(log, b"ada", *range(25))  # only full segments are compacted
        log.alter_topic("ledger", cleanup="compact", max_compaction_lag="1s")
        eventually(lambda: log.read_many("ledger", 0, 1).records[0].offset > 0, "the topic is compacted")
        with pytest.raises(LookupError, match="were deleted"):
            load(log, b"ada")
