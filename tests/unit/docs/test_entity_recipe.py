"""The streams of docs/use/event-sourcing.md, through a restart, a snapshot and every kind of deletion."""

import itertools
from contextlib import contextmanager, suppress

import pytest

import quorumlog
from quorumlog.client import GuardFailed, NoRecord, RecordTrimmed
from quorumlog.node.cleaner import cleaner
from tests.support.docs.pages import DOCS
from tests.support.docs.recipes import definitions
from tests.support.embedded.cleaning import SETTINGS
from tests.support.waiting import eventually

PAGE = DOCS / "use" / "event-sourcing.md"
Streams = definitions(PAGE, "class Streams")["Streams"]


@contextmanager
def streams_of(log):
    log.ensure_topic("ledger", key_guards=True)
    with log.table("ledger") as table:
        yield Streams(log, "ledger", table)


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with quorumlog.open(tmp_path_factory.mktemp("log")) as log:
        yield log


@pytest.fixture
def log(shared):
    yield shared
    shared.delete_topic("ledger")


def add(streams, key, *events):
    """Append events, each followed by one of another entity. Return their offsets."""
    offsets = []
    for event in events:
        offsets.append(streams.append(key, event, streams.load(key)[1]).offset)
        streams.append(b"other", 0, streams.table.entry(b"other"))
    return offsets


def events(streams, key):
    return streams.load(key)[0]


@pytest.mark.slow
def test_a_restarted_program_loads_a_stream_without_a_scan(tmp_path):
    with quorumlog.open(tmp_path) as log, streams_of(log) as streams:
        add(streams, b"ada", 1, 2)
    with quorumlog.open(tmp_path) as log, streams_of(log) as streams:
        streams.search_before = None
        add(streams, b"ada", 3)
        assert events(streams, b"ada") == [1, 2, 3]
        assert streams.load(b"alan") == ([], None)


@pytest.mark.parametrize("earlier", [(), (1,)])
def test_only_one_of_two_writers_of_an_entity_wins(log, earlier):
    with streams_of(log) as first, streams_of(log) as second:
        add(first, b"ada", *earlier)
        versions = [each.load(b"ada")[1] for each in (first, second)]
        add(first, b"alan", 9)
        first.append(b"ada", 2, versions[0])
        with pytest.raises(GuardFailed):
            second.append(b"ada", 3, versions[1])
        assert events(second, b"ada") == [*earlier, 2]


@pytest.mark.parametrize("redacted", [(0,), (1,), (1, 2)])
def test_a_redaction_removes_only_its_event(log, redacted):
    left = [each for each in range(3) if each not in redacted]
    with streams_of(log) as running:
        offsets = add(running, b"ada", 0, 1, 2)
        for each in redacted:
            log.redact("ledger", 0, offsets[each])
        with streams_of(log) as restarted:
            assert events(running, b"ada") == events(restarted, b"ada") == left
            with suppress(GuardFailed):  # a version that is redacted fails once, and its table reloads
                running.append(b"ada", 3, running.load(b"ada")[1])
            if events(running, b"ada") == left:
                add(running, b"ada", 3)
            add(restarted, b"ada", 4)
            assert events(running, b"ada") == [*left, 3, 4]


def test_a_stream_continues_after_the_last_record_of_its_partition_is_redacted(log):
    with streams_of(log) as streams:
        add(streams, b"ada", 1)
        log.redact("ledger", 0, streams.append(b"ada", 2, streams.load(b"ada")[1]).offset)
    with streams_of(log) as streams:
        add(streams, b"ada", 3)
        assert events(streams, b"ada") == [1, 3]


def test_a_trim_is_an_error_unless_a_snapshot_has_replaced_the_events(log):
    with streams_of(log) as streams:
        add(streams, b"ada", 50, -20)
        add(streams, b"alan", 7)
        end = log.end_offsets("ledger")[0]
        for key in (b"ada", b"other"):
            amounts, version = streams.load(key)
            streams.append(key, sum(amounts), version, is_snapshot=True)
        add(streams, b"alan", 8)
        log.trim_topic("ledger", end)
    with streams_of(log) as streams:
        add(streams, b"ada", 5)
        assert events(streams, b"ada") == [30, 5]
        with pytest.raises(RecordTrimmed):
            streams.load(b"alan")


@pytest.mark.parametrize("order", list(itertools.permutations(["trim", "redact", "redact another"])))
def test_a_redaction_does_not_hide_a_trimmed_event(log, order):
    with streams_of(log) as running:
        offsets = add(running, b"ada", 50, 1, 2, -20)
        steps = {
            "trim": lambda: log.trim_topic("ledger", offsets[0] + 1),
            "redact": lambda: log.redact("ledger", 0, offsets[1]),
            "redact another": lambda: log.redact("ledger", 0, offsets[2]),
        }
        for step in order:
            steps[step]()
        with streams_of(log) as restarted:
            for streams in (running, restarted):
                with pytest.raises(RecordTrimmed):
                    streams.load(b"ada")


def test_a_redacted_snapshot_needs_the_events_that_it_has_replaced(log):
    with streams_of(log) as streams:
        add(streams, b"ada", 50, -20)
        snapshot = streams.append(b"ada", 30, streams.load(b"ada")[1], is_snapshot=True)
        add(streams, b"ada", 5)
        log.redact("ledger", 0, snapshot.offset)
        assert events(streams, b"ada") == [50, -20, 5]
        log.trim_topic("ledger", snapshot.offset)
        with pytest.raises(RecordTrimmed):
            streams.load(b"ada")

        streams.append(b"ada", 35, streams.table.entry(b"ada", consistency="linearizable"), is_snapshot=True)
        assert events(streams, b"ada") == [35]


def test_a_redaction_after_a_snapshot_needs_no_trimmed_event(log):
    with streams_of(log) as streams:
        add(streams, b"ada", 50)
        snapshot = streams.append(b"ada", 50, streams.load(b"ada")[1], is_snapshot=True)
        offsets = add(streams, b"ada", 1, 2)
        log.trim_topic("ledger", snapshot.offset)
        log.redact("ledger", 0, offsets[0])
        assert events(streams, b"ada") == [50, 2]


def test_a_trim_just_before_the_search_is_noticed(log):
    with streams_of(log) as streams:
        offsets = add(streams, b"ada", 50, 1, -20)
        log.redact("ledger", 0, offsets[1])
        search = streams.search_before

        def trim_and_search(*arguments):
            log.trim_topic("ledger", offsets[2])
            return search(*arguments)

        streams.search_before = trim_and_search
        with pytest.raises(RecordTrimmed):
            streams.load(b"ada")


def test_a_trim_of_another_partition_does_not_matter(log):
    log.create_topic("ledger", partitions=2, key_guards=True)
    with streams_of(log) as streams:
        offsets = add(streams, b"ada", 50, -20)
        partition = streams.load(b"ada")[1].partition
        log.append("ledger", b"{}", partition=1 - partition)
        log.trim_topic("ledger", "latest", partition=1 - partition)
        log.redact("ledger", partition, offsets[0])
        assert events(streams, b"ada") == [-20]


def test_a_compacted_event_is_not_taken_for_a_redacted_one(log):
    """A redaction in a compacted topic erases the key's older records too, as a compaction does."""
    with streams_of(log) as streams:
        offsets = add(streams, b"ada", 50, 1, -20)
        log.alter_topic("ledger", cleanup="compact")
        log.redact("ledger", 0, offsets[1])
        with pytest.raises(NoRecord):
            streams.load(b"ada")


@pytest.mark.slow
def test_a_compaction_is_an_error(tmp_path, monkeypatch):
    monkeypatch.setattr(cleaner, "PAUSE_S", 0.02)
    with quorumlog.open(tmp_path, settings=SETTINGS) as log, streams_of(log) as streams:
        add(streams, b"ada", *range(25))  # only full segments are compacted
        log.alter_topic("ledger", cleanup="compact", max_compaction_lag="1s")
        eventually(lambda: log.read_many("ledger", 0, 1).records[0].offset > 0, "the topic is compacted")
        with pytest.raises(NoRecord):
            streams.load(b"ada")


def test_the_pages_trim_keeps_the_state_of_every_entity(log):
    log.create_topic("ledger", partitions=3, key_guards=True)
    keys = [b"%d" % number for number in range(6)]
    with streams_of(log) as streams:
        for key in keys:
            add(streams, key, 50, -20)
        ends = log.end_offsets("ledger")
        definitions(PAGE, "def snapshot_and_trim")["snapshot_and_trim"](streams, sum)
    assert log.beginning_offsets("ledger") == ends
    with streams_of(log) as streams:
        assert [events(streams, key) for key in keys] == [[30]] * len(keys)
