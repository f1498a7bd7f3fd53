"""The tests that every database of an offset store must pass."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

import quorumlog
from quorumlog.client import GroupFenced, Record, SqlOffsets, TopicPartition
from quorumlog.client.consumer.group.claims import DetailedClaim
from quorumlog.client.consumer.group.options import Claim

PLACE = TopicPartition("one", 0)
Connect = Callable[[], Any]


def record(offset: int) -> Record[bytes, bytes]:
    return Record("one", 0, offset, 0, 0, None, b"%d" % offset, ())


def claim(fence: int, source: str = "log/1") -> Claim:
    return Claim(fence, 0, source)


@pytest.mark.slow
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
