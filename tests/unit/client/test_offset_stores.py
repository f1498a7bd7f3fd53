"""Offsets in the user's own database: each record counts once there, whatever wakes up late (T5)."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

import quorumlog
from quorumlog.client import GroupFenced, Record, SqlOffsets, TopicPartition, UnknownOption
from quorumlog.client.consumer.group.options import Claim
from quorumlog.client.consumer.group.partitions import DetailedClaim

PLACE = TopicPartition("one", 0)
Connect = Callable[[], Any]


def record(offset: int) -> Record[bytes, bytes]:
    return Record("one", 0, offset, 0, 0, None, b"%d" % offset, ())


def claim(fence: int, source: str = "log/1") -> Claim:
    return Claim(fence, 0, source)


@pytest.fixture
def connect(tmp_path: Path) -> Connect:
    """How to connect to an empty database. tests/system/postgres overrides this fixture and the next."""
    return lambda: sqlite3.connect(tmp_path / "bar.db", timeout=0.2)


@pytest.fixture
def sqlalchemy_url(tmp_path):
    return f"sqlite:///{tmp_path}/db"


@pytest.mark.sample(2)
def test_a_later_fence_stops_the_owner_before(connect: Connect) -> None:
    old, new = SqlOffsets(connect), SqlOffsets(connect)
    old.create_table()
    new.create_table()
    assert old.claim("billing", {PLACE: claim(5)}) == {PLACE: 0}
    with closing(connect()) as database:
        old.save(database, record(0), record(1))
        database.commit()
        assert new.claim("billing", {PLACE: claim(6)}) == {PLACE: 2}
        with pytest.raises(GroupFenced, match="one/0 was reassigned to another consumer of billing"):
            old.save(database, record(2))
        database.rollback()
        new.save(database, record(2))
        database.commit()
    with pytest.raises(GroupFenced):
        old.claim("billing", {PLACE: claim(5)})
    assert new.claim("billing", {PLACE: claim(7)}) == {PLACE: 3}
    assert new.claim("another", {PLACE: claim(1)}) == {PLACE: 0}


def test_offsets_belong_to_one_log_and_one_topic(connect: Connect) -> None:
    store = SqlOffsets(connect)
    store.create_table()
    store.claim("billing", {PLACE: claim(500)})
    with closing(connect()) as database:
        store.save(database, record(7))
        database.commit()
    assert store.claim("billing", {PLACE: claim(3, "log/2")}) == {PLACE: 0}
    assert store.claim("billing", {PLACE: claim(4, "log/2")}) == {PLACE: 0}
    with pytest.raises(GroupFenced):
        store.claim("billing", {PLACE: claim(3, "log/2")})


def test_the_first_claim_after_a_restore_lowers_the_offset(connect: Connect) -> None:
    store, restored = SqlOffsets(connect), DetailedClaim(20, 0, "log/1")
    restored.restored_ends = ((10, 4),)
    store.create_table()
    store.claim("billing", {PLACE: claim(5)})
    for resumed in (4, 8):
        with closing(connect()) as database:
            store.save(database, record(7))
            database.commit()
        assert store.claim("billing", {PLACE: restored}) == {PLACE: resumed}


@pytest.mark.parametrize("table", ["a b", "a;drop", ""])
def test_a_table_has_a_plain_name(table: str) -> None:
    with pytest.raises(UnknownOption):
        SqlOffsets(lambda: None, table)


def test_each_record_counts_once_with_a_consumer_that_wakes_up_late(connect: Connect, tmp_path: Path) -> None:
    with closing(connect()) as database:
        database.cursor().execute("create table drinks (name integer)")
        database.commit()
    SqlOffsets(connect).create_table()
    with quorumlog.open(tmp_path / "log") as log:
        log.create_topic("one")
        with log.producer() as producer:
            for number in range(10):
                producer.submit("one", b"%d" % number)
        late = SqlOffsets(connect)
        options: dict[str, Any] = {"group": "billing", "commit": "manual", "instance_id": "w"}
        with closing(connect()) as database, log.consumer("one", offsets=late, **options) as consumer:
            for each in consumer:
                insert(database, each)
                late.save(database, each)
                database.commit()
                if each.offset == 3:
                    break
            insert(database, record(4))  # not saved yet, and taken for dead
            database.rollback()
            with closing(connect()) as other:
                successor = SqlOffsets(connect)
                with log.consumer("one", offsets=successor, **options) as second:
                    for each in second.getmany(timeout_ms=10_000):
                        insert(other, each)
                        successor.save(other, each)
                        other.commit()
            insert(database, record(4))
            with pytest.raises(GroupFenced):
                late.save(database, record(4))
            database.rollback()
    with closing(connect()) as database:
        cursor = database.cursor()
        cursor.execute("select name from drinks order by name")
        assert [name for (name,) in cursor.fetchall()] == list(range(10))


def insert(database: Any, each: Record[bytes, bytes]) -> None:
    database.cursor().execute(f"insert into drinks values ({each.offset})")


def check_two_starts(connect, transaction):
    """`transaction` is a context manager that gives what save() takes."""
    store = SqlOffsets(connect)
    store.create_table()
    assert store.claim("billing", {PLACE: claim(5)}) == {PLACE: 0}
    with transaction() as database:
        store.save(database, record(1))
    with suppress(ZeroDivisionError), transaction() as database:
        store.save(database, record(2))
        raise ZeroDivisionError
    assert store.claim("billing", {PLACE: claim(6)}) == {PLACE: 2}
    with pytest.raises(GroupFenced):
        store.claim("billing", {PLACE: claim(5)})


@pytest.mark.slow
@pytest.mark.parametrize("way", ["connection", "session", "raw_connection"])
def test_connections_of_sqlalchemy(sqlalchemy_url, way):
    sqlalchemy, orm = pytest.importorskip("sqlalchemy"), pytest.importorskip("sqlalchemy.orm")
    engine = sqlalchemy.create_engine(sqlalchemy_url, poolclass=sqlalchemy.NullPool)
    ways = {"connection": engine.connect, "session": orm.sessionmaker(engine)}
    connect = ways.get(way, engine.raw_connection)

    @contextmanager
    def transaction():
        with closing(connect()) as connection:
            yield connection
            connection.commit()

    check_two_starts(connect, transaction)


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
