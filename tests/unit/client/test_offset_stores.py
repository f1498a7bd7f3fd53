"""Offsets in the user's own database: each record counts once there, whatever wakes up late (T5)."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

import quorumlog
from quorumlog.client import GroupFenced, SqlOffsets, UnknownOption
from tests.support.client.offset_stores import (
    PLACE,
    Connect,
    claim,
    test_a_later_fence_stops_the_owner_before,
    test_connections_of_sqlalchemy,
    test_each_record_counts_once_with_a_consumer_that_wakes_up_late,
    test_offsets_belong_to_one_log_and_one_topic,
    test_the_first_claim_after_a_restore_lowers_the_offset,
)

__all__ = [
    "test_a_later_fence_stops_the_owner_before",
    "test_connections_of_sqlalchemy",
    "test_each_record_counts_once_with_a_consumer_that_wakes_up_late",
    "test_offsets_belong_to_one_log_and_one_topic",
    "test_the_first_claim_after_a_restore_lowers_the_offset",
]


@pytest.fixture
def connect(tmp_path: Path) -> Connect:
    """How to connect to an empty database. tests/system/postgres overrides this fixture and the next."""
    return lambda: sqlite3.connect(tmp_path / "bar.db", timeout=0.2)


@pytest.fixture
def sqlalchemy_url(tmp_path):
    return f"sqlite:///{tmp_path}/db"


@pytest.mark.parametrize("table", ["a b", "a;drop", ""])
def test_a_table_has_a_plain_name(table: str) -> None:
    with pytest.raises(UnknownOption):
        SqlOffsets(lambda: None, table)


@pytest.fixture
def log(tmp_path):
    """A log whose topic `one` has ten records."""
    with quorumlog.open(tmp_path / "log") as opened:
        opened.create_topic("one")
        with opened.producer() as producer:
            producer.send_many("one", [b"x"] * 10)
        yield opened


@pytest.fixture
def store(tmp_path):
    made = SqlOffsets(lambda: sqlite3.connect(tmp_path / "bar.db"))
    made.create_table()
    return made


def save_next(consumer, store):
    """Save one record, and return its offset."""
    each = consumer.getone()
    with closing(store._connect()) as database, database:
        store.save(database, each)
    return each.offset


@pytest.mark.parametrize("commit", ["after", "manual"])
def test_a_seek_of_the_group_overrides_the_database_once(log, store, commit):
    def run():
        with log.consumer("one", group="g", offsets=store, commit=commit) as consumer:
            return [save_next(consumer, store) for _ in range(2)]

    assert run() + run() == [0, 1, 2, 3]
    log.seek_group("g", "earliest")  # with manual commits, the cluster's offset is there already
    assert run() + run() == [0, 1, 2, 3]
    log.seek_group("g", {PLACE: 8})
    assert run() == [8, 9]


@pytest.mark.slow
def test_a_running_consumer_follows_a_seek_of_its_group(log, store):
    options = {"group": "g", "offsets": store, "commit": "manual"}
    with log.consumer("one", **options) as consumer:
        assert [save_next(consumer, store) for _ in range(10)] == list(range(10))
        for offset in 0, 0, 3:
            log.seek_group("g", {PLACE: offset})
            assert [save_next(consumer, store) for _ in range(offset, 10)] == list(range(offset, 10))
    with log.producer() as producer:
        producer.send("one", b"x")
    with log.consumer("one", **options) as consumer:
        assert save_next(consumer, store) == 10


def test_a_store_of_the_user_may_unpack_a_claim_after_a_seek(log):
    class Own:
        def claim(self, group, claims):
            return {place: offset + 1 for place, (_, offset, _) in claims.items()}

    log.commit_offsets("g", {PLACE: 0})
    log.seek_group("g", {PLACE: 4})
    with log.consumer("one", group="g", offsets=Own()) as consumer:
        assert consumer.getone().offset == 5


def test_nothing_more_counts_as_consumed_after_a_fenced_save(log, store):
    with log.consumer("one", group="g", offsets=store) as consumer:
        first = next(iter(consumer))
        SqlOffsets(store._connect).claim("g", {PLACE: claim(1, "another log")})
        with closing(store._connect()) as database, pytest.raises(GroupFenced):
            store.save(database, first)
    assert log.describe_group("g").lag == 10
