"""Offsets in the user's own database: each record counts once there, whatever wakes up late (T5)."""

from __future__ import annotations

import asyncio
import os
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

import quorumlog
from quorumlog.client import AsyncpgOffsets, GroupFenced, Record, SqlOffsets, TopicPartition, UnknownOption
from quorumlog.client.consumer.group.options import Claim
from quorumlog.client.consumer.group.partitions import DetailedClaim
from quorumlog.local.addresses import free_ports

PLACE = TopicPartition("one", 0)
Connect = Callable[[], Any]


def record(offset: int) -> Record[bytes, bytes]:
    return Record("one", 0, offset, 0, 0, None, b"%d" % offset, ())


def claim(fence: int, source: str = "log/1") -> Claim:
    return Claim(fence, 0, source)


@pytest.fixture(scope="module")
def postgres() -> Iterator[str]:
    """A PostgreSQL server of our own; its address."""
    found = [*Path("/usr/lib/postgresql").glob("*/bin"), Path(shutil.which("postgres") or "/none").parent]
    programs = next((path for path in found if (path / "initdb").exists()), None)
    if programs is None:
        pytest.skip("PostgreSQL is not installed here")
    # Not under pytest's directory: each start of pytest makes that private again.
    directory = Path(tempfile.mkdtemp(prefix="quorumlog-postgres-"))
    (port,) = free_ports(1)
    as_user = []
    if os.getuid() == 0:  # it refuses to run as root
        shutil.chown(directory, "postgres")
        for parent in directory.parents:  # TMPDIR may be private
            if parent.stat().st_uid == 0 and parent != parent.parent:
                parent.chmod(parent.stat().st_mode | 0o011)
        as_user = ["runuser", "-u", "postgres", "--"]
    subprocess.run(
        [*as_user, programs / "initdb", "-D", directory / "data", "-U", "test", "--no-sync"],
        check=True,
        stdout=subprocess.DEVNULL,
    )
    options = f"-p {port} -c listen_addresses=127.0.0.1 -c unix_socket_directories={directory} -c fsync=off"
    control = [*as_user, programs / "pg_ctl", "-D", directory / "data", "-w"]
    subprocess.run(
        [*control, "start", "-o", options, "-l", directory / "log"], check=True, stdout=subprocess.DEVNULL
    )
    yield f"postgresql://test@127.0.0.1:{port}/postgres"
    subprocess.run([*control, "stop", "-m", "immediate"], check=True, stdout=subprocess.DEVNULL)
    shutil.rmtree(directory)


@pytest.fixture(params=["sqlite3", pytest.param("psycopg", marks=pytest.mark.slow)])
def connect(request: pytest.FixtureRequest, tmp_path: Path) -> Connect:
    """How to connect to an empty database."""
    if request.param == "sqlite3":
        return lambda: sqlite3.connect(tmp_path / "bar.db", timeout=0.2)
    psycopg = pytest.importorskip("psycopg")
    address = request.getfixturevalue("postgres")
    with closing(psycopg.connect(address, autocommit=True)) as database:
        database.execute("drop schema public cascade")
        database.execute("create schema public")
    return lambda: psycopg.connect(address)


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


async def test_the_same_with_asyncpg(postgres: str) -> None:
    asyncpg = pytest.importorskip("asyncpg")

    async def connect() -> Any:
        return await asyncpg.connect(postgres)

    old, new = (AsyncpgOffsets(connect, "offsets_of_asyncpg") for _ in range(2))
    await old.create_table()
    assert await old.claim("billing", {PLACE: claim(5)}) == {PLACE: 0}
    database = await connect()
    try:
        await old.save(database, record(0))
        assert await new.claim("billing", {PLACE: claim(6)}) == {PLACE: 1}
        with pytest.raises(GroupFenced):
            await old.save(database, record(1))
        with pytest.raises(GroupFenced):
            await old.claim("billing", {PLACE: claim(5)})
        await new.save(database, record(1), record(2))
        assert await new.claim("billing", {PLACE: claim(6)}) == {PLACE: 3}
        await new.save(database, record(5))
        on_seek = DetailedClaim(8, 1, "log/1")
        on_seek.sought_at = 7
        assert await new.claim("billing", {PLACE: on_seek}) == {PLACE: 1}
        await new.save(database, record(9))
        restored = DetailedClaim(20, 1, "log/1")
        restored.restored_ends = ((10, 4),)
        assert await new.claim("billing", {PLACE: restored}) == {PLACE: 4}
        await asyncio.gather(*(AsyncpgOffsets(connect, "made_together").create_table() for _ in range(6)))
    finally:
        await database.close()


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


@pytest.fixture
def empty_postgres(postgres):
    with pytest.importorskip("psycopg").connect(postgres) as database:
        database.execute("drop table if exists quorumlog_offsets")
    return postgres


@pytest.mark.slow
def test_rows_may_be_dictionaries_and_connections_a_subclass(empty_postgres):
    psycopg = pytest.importorskip("psycopg")

    class Own(psycopg.Connection):
        pass

    connect = partial(Own.connect, empty_postgres, row_factory=psycopg.rows.dict_row)
    check_two_starts(connect, connect)


@pytest.mark.slow
@pytest.mark.parametrize("database", ["sqlite", "postgresql"])
@pytest.mark.parametrize("way", ["connection", "session", "raw_connection"])
def test_connections_of_sqlalchemy(empty_postgres, tmp_path, database, way):
    sqlalchemy, orm = pytest.importorskip("sqlalchemy"), pytest.importorskip("sqlalchemy.orm")
    urls = {"sqlite": f"sqlite:///{tmp_path}/db", "postgresql": empty_postgres.replace(":", "+psycopg:", 1)}
    engine = sqlalchemy.create_engine(urls[database], poolclass=sqlalchemy.NullPool)
    ways = {"connection": engine.connect, "session": orm.sessionmaker(engine)}
    connect = ways.get(way, engine.raw_connection)

    @contextmanager
    def transaction():
        with closing(connect()) as connection:
            yield connection
            connection.commit()

    check_two_starts(connect, transaction)


DJANGO = """
import sys, django.conf, django.db.transaction
from quorumlog.client import Record, SqlOffsets, TopicPartition
from quorumlog.client.consumer.group.options import Claim

postgres = dict(ENGINE="django.db.backends.postgresql", NAME="postgres", USER="test", HOST="127.0.0.1")
sqlite = dict(ENGINE="django.db.backends.sqlite3", NAME="db")
django.conf.settings.configure(DATABASES={"default": dict(postgres, PORT=sys.argv[1]), "file": sqlite})
for name, database in ("default", django.db.connection), ("file", django.db.connections["file"]):
    store, place = SqlOffsets(lambda: database), TopicPartition("one", 0)
    store.create_table()
    store.claim("billing", {place: Claim(5, 0, "log")})
    for offset in 1, 2:
        with django.db.transaction.atomic(name):
            store.save(database, Record("one", 0, offset, 0, 0, None, b"", ()))
            django.db.transaction.set_rollback(offset == 2, name)
    assert store.claim("billing", {place: Claim(6, 0, "log")}) == {place: 2}
"""


@pytest.mark.slow
def test_connections_of_django(empty_postgres, tmp_path):
    pytest.importorskip("django")  # its settings are global, so it gets a process of its own
    port = str(urlsplit(empty_postgres).port)
    subprocess.run([sys.executable, "-c", DJANGO, port], cwd=tmp_path, check=True)


@pytest.mark.slow
def test_workers_may_create_the_table_together(empty_postgres):
    psycopg, gate = pytest.importorskip("psycopg"), threading.Barrier(4)

    def connect():
        connection = psycopg.connect(empty_postgres)
        gate.wait()
        return connection

    with ThreadPoolExecutor(4) as pool:
        for number in range(3):
            list(pool.map(SqlOffsets.create_table, [SqlOffsets(connect, f"together_{number}")] * 4))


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
