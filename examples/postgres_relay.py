"""A transactional outbox in PostgreSQL: send each committed row of the table `outbox` exactly once.

    python postgres_relay.py postgresql://localhost/shop

The relay needs psycopg 3, and creates its tables. The application inserts a row in the same transaction as
its own change:

    insert into outbox (topic, key, value) values ('orders', 'table 4', 'one espresso');

A row's `id` cannot be its mark. Ids are drawn before the commit, so a row with a lower id can become visible
after a higher one has been sent, and would be skipped. Instead, the relay gives each row a mark once it sees
the row. It commits the marks before it sends the rows, so that a restart finds the same ones.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from collections.abc import Sequence
from typing import Any

import psycopg

from quorumlog.client import Client, Outbox, QuorumlogError

LOOK_AGAIN_S = 0.2
ROWS_MAX = 1_000  # in memory at a time

CREATE_TABLES = """
create table if not exists outbox (
    id bigint generated always as identity primary key,
    mark bigint unique,
    topic text not null,
    key bytea,
    value bytea
);
create table if not exists outbox_counter as select 0::bigint as last_mark;
"""
ASSIGN_MARKS = """
update outbox set mark = %(last_mark)s + new.number
from (
    select id, row_number() over (order by id) as number
    from outbox where mark is null order by id limit %(rows)s
) as new
where outbox.id = new.id
"""
UNSENT_ROWS = "select mark, topic, key, value from outbox where mark > %s order by mark limit %s"


class CounterBehind(Exception):
    """The log has marks that this database has not assigned."""


def assign_marks(database: psycopg.Connection[Any], sent_mark: int) -> None:
    """Give the next marks to committed rows that have none. Raises CounterBehind."""
    with database.transaction():
        # The lock makes marks visible in their order, even while an old relay is still running.
        ((last_mark,),) = database.execute("select last_mark from outbox_counter for update")
        if last_mark < sent_mark:
            raise CounterBehind(
                f"the log has mark {sent_mark}, but outbox_counter only {last_mark}. If the database was "
                "restored or recreated, delete the rows that were sent before, and choose a new --name"
            )
        marked = database.execute(ASSIGN_MARKS, {"last_mark": last_mark, "rows": ROWS_MAX}).rowcount
        if marked:
            database.execute("update outbox_counter set last_mark = %s", [last_mark + marked])


def relay_some(database: psycopg.Connection[Any], outbox: Outbox[bytes, bytes]) -> int:
    """Send the next rows, and delete those that the log has. Return the number of rows sent."""
    assign_marks(database, outbox.mark)
    rows = database.execute(UNSENT_ROWS, [outbox.mark, ROWS_MAX]).fetchall()
    for mark, topic, key, value in rows:
        outbox.submit(topic, value, key=key, mark=mark)
    outbox.flush()
    database.execute("delete from outbox where mark <= %s", [outbox.mark])
    return len(rows)


def relay(client: Client, url: str, name: str, *, follow: bool) -> int:
    """Send rows until none is left, and return their number. With `follow`, wait for new rows instead."""
    count = 0
    with psycopg.connect(url, autocommit=True) as database, client.outbox(name) as outbox:
        database.execute(CREATE_TABLES)
        while (sent := relay_some(database, outbox)) or follow:
            count += sent
            if not sent:
                time.sleep(LOOK_AGAIN_S)
    return count


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the program; return the exit code."""
    parser = argparse.ArgumentParser(description="Send the rows of an outbox table in PostgreSQL to topics.")
    parser.add_argument("url", help="the database, such as postgresql://localhost/shop")
    parser.add_argument("--name", default="postgres-relay", help="the outbox's name; use one per database")
    parser.add_argument("--once", action="store_true", help="stop when no row is left")
    options = parser.parse_args(arguments)
    try:
        with Client(os.environ.get("QUORUMLOG_SERVERS", "localhost:9650")) as client:
            count = relay(client, options.url, options.name, follow=not options.once)
    except (CounterBehind, psycopg.Error, QuorumlogError) as error:
        print(error, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    print(f"{count} rows sent")
    return 0


if __name__ == "__main__":
    sys.exit(main())
