"""The SQLite outbox of docs/use/exactly-once.md sends each row once, whatever happens between its runs."""

import re
import sqlite3
from contextlib import closing

import pytest

import quorumlog
from tests.support.docs.pages import DOCS
from tests.support.docs.recipes import definitions

PAGE = DOCS / "use" / "exactly-once.md"
(CREATE_TABLE,) = re.findall(r'"(create table if not exists outbox .*)"', PAGE.read_text())
relay = definitions(PAGE, "def relay")["relay"]


@pytest.fixture
def database():
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute(CREATE_TABLE)
        yield database


def insert(database, *texts):
    with database:
        database.executemany("insert into outbox (text) values (?)", [(each,) for each in texts])


def values(log):
    with log.consumer("orders", end="latest") as consumer:
        return [record.value for record in consumer]


@pytest.mark.slow
def test_each_row_is_sent_once_through_a_cleanup_a_redaction_a_trim_and_a_restart(database, tmp_path):
    with quorumlog.open(tmp_path) as log:
        log.create_topic("orders")
        insert(database, b"a", b"b")
        assert relay(log, database) == 2
        assert database.execute("select * from outbox").fetchall() == []

        log.redact("orders", 0, 1)
        insert(database, b"c")
        assert relay(log, database) == 1
        assert values(log) == [b"a", b"c"]

        log.trim_topic("orders", "latest")
        insert(database, b"d", b"e")
        with log.outbox("cafe") as outbox:  # a relay that is killed after its first row
            outbox.send("orders", b"d", mark=4)

    with quorumlog.open(tmp_path) as log:
        assert relay(log, database) == 1
        assert values(log) == [b"d", b"e"]


def test_a_recreated_table_continues_after_a_placeholder_row(database, tmp_path):
    with quorumlog.open(tmp_path) as log:
        log.create_topic("orders")
        insert(database, b"a", b"b")
        relay(log, database)

        database.execute("drop table outbox")
        database.execute(CREATE_TABLE)
        with log.outbox("cafe") as outbox:
            database.execute("insert into outbox (number) values (?)", [outbox.mark])
        insert(database, b"c")

        assert relay(log, database) == 1
        assert values(log) == [b"a", b"b", b"c"]
