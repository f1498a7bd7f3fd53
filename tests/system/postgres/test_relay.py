"""examples/postgres_relay.py sends each committed row exactly once."""

import random
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

import quorumlog
from quorumlog.client import ProducerFenced
from quorumlog.testing.cluster import LocalCluster
from tests.support.docs.recipes import example
from tests.support.waiting import UNIT_S, eventually

pytest.importorskip("psycopg")
program = example("postgres_relay")


@pytest.fixture
def database(connect):
    with connect(autocommit=True) as database:
        database.execute(program.CREATE_TABLES)
        yield database


@pytest.fixture
def log(tmp_path):
    with quorumlog.open(tmp_path) as log:
        log.create_topic("orders")
        yield log


@pytest.fixture
def relay(postgres):
    return lambda log, name="relay": program.relay(log, postgres, name, follow=False)


def insert(database, *values):
    for value in values:
        database.execute("insert into outbox (topic, key, value) values ('orders', 'k', %s)", [value])


def values(log):
    with log.consumer("orders", end="latest", consistency="linearizable") as consumer:
        return [record.value for record in consumer]


@pytest.mark.quick
def test_a_row_with_a_lower_id_may_commit_later(log, database, connect, relay):
    with connect() as slow, connect() as undone:
        insert(slow, b"id 1")
        insert(undone, b"id 2")
        insert(database, b"id 3")
        assert relay(log) == 1
        slow.commit()
        undone.rollback()
    assert relay(log) == 1
    assert values(log) == [b"id 3", b"id 1"]


def test_each_row_is_sent_once_through_a_cleanup_a_redaction_a_trim_and_a_restart(database, relay, tmp_path):
    with quorumlog.open(tmp_path) as log:
        log.create_topic("orders")
        insert(database, b"a", b"b")
        assert relay(log) == 2
        assert database.execute("select * from outbox").fetchall() == []

        log.redact("orders", 0, 1)
        database.execute("truncate outbox restart identity")
        insert(database, b"c")
        assert relay(log) == 1
        assert values(log) == [b"a", b"c"]

        log.trim_topic("orders", "latest")
        insert(database, b"d", b"e")
        with log.outbox("relay") as outbox:  # a relay that is killed after its first row
            program.assign_marks(database, outbox.mark)
            outbox.send("orders", b"d", mark=4)

    insert(database, b"f")
    with quorumlog.open(tmp_path) as log:
        assert relay(log) == 2
        assert values(log) == [b"d", b"e", b"f"]


def test_a_replaced_relay_that_wakes_up_loses_no_row(log, database, relay):
    with pytest.raises(ProducerFenced), log.outbox("relay") as old:  # noqa: PT012 - leaving may raise, too
        insert(database, b"a", b"b")
        assert relay(log) == 2
        insert(database, b"c")
        program.relay_some(database, old)
    assert relay(log) == 1
    assert values(log) == [b"a", b"b", b"c"]


def test_a_recreated_database_stops_the_relay_until_it_has_a_new_name(log, database, relay):
    insert(database, b"a", b"b")
    relay(log)
    database.execute("drop table outbox, outbox_counter")
    database.execute(program.CREATE_TABLES)
    insert(database, b"c", b"d", b"e")
    with pytest.raises(program.CounterBehind):
        relay(log)
    assert relay(log, "new") == 3
    assert values(log) == [b"a", b"b", b"c", b"d", b"e"]


@pytest.mark.long
def test_the_program_may_be_killed_beside_concurrent_writers(
    postgres, database, connect, tmp_path, monkeypatch
):
    writers, rows = 4, 300

    def write(writer):
        pauses = random.Random(writer)
        with connect() as own:
            for number in range(rows):
                insert(own, b"%d %d" % (writer, number))
                own.execute("select pg_sleep(%s)", [pauses.random() / 25])  # others commit meanwhile
                own.commit()

    command = [sys.executable, program.__file__, postgres]
    with (
        LocalCluster(tmp_path, 1) as cluster,
        cluster.client() as client,
        ThreadPoolExecutor(writers) as pool,
    ):
        monkeypatch.setenv("QUORUMLOG_SERVERS", cluster.servers)
        client.create_topic("orders")
        writing = [pool.submit(write, each) for each in range(writers)]
        while not all(each.done() for each in writing):
            before = client.end_offsets("orders")[0]
            with subprocess.Popen(command) as running:
                try:
                    eventually(
                        lambda before=before: (
                            client.end_offsets("orders")[0] > before or all(each.done() for each in writing)
                        ),
                        "the relay sends rows",
                    )
                finally:
                    running.kill()
        for each in writing:
            each.result()
        subprocess.run([*command, "--once"], check=True, timeout=60 * UNIT_S)
        sent = [tuple(map(int, each.split())) for each in values(client)]
    by_writer = sorted(sent, key=lambda each: each[0])
    assert by_writer == [(writer, number) for writer in range(writers) for number in range(rows)]
