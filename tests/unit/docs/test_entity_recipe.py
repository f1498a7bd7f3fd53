"""The streams of docs/use/event-sourcing.md, through a restart, a redaction, a snapshot and a trim."""

from contextlib import contextmanager

import pytest

import quorumlog
from quorumlog.client import GuardFailed, RecordTrimmed
from tests.support.docs.pages import DOCS
from tests.support.docs.recipes import definitions

Streams = definitions(DOCS / "use" / "event-sourcing.md", "class Streams")["Streams"]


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
