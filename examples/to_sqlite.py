"""Copy changes from a topic to a SQLite table, each exactly once, even if this program is killed.

    echo 'espresso={"price": 2.2}' | quorumlog produce drinks -K =
    python to_sqlite.py drinks drinks.db

The key of a record is the id of a row. Its value is JSON, or null to delete the row. One transaction changes
the rows and the offset of the next record, so after a crash both are saved or neither is, and the program
continues at that offset.
"""

from __future__ import annotations

import argparse
import json
import os
import sqlite3
import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from quorumlog.client import Client, JsonDeserializer, QuorumlogError, Record

SCHEMA = """
CREATE TABLE IF NOT EXISTS rows (id TEXT PRIMARY KEY, content TEXT NOT NULL) STRICT;
CREATE TABLE IF NOT EXISTS offsets (
    topic TEXT, partition INTEGER, next INTEGER NOT NULL, PRIMARY KEY (topic, partition)
) STRICT;
"""
AT_ONCE = 1000  # records per transaction
WAIT_MS = 500

Change = Record[bytes, Any]


class Table:
    """The table, and the next offset of each partition."""

    def __init__(self, path: str) -> None:
        self._database = sqlite3.connect(path)
        self._database.executescript(SCHEMA)

    def close(self) -> None:
        """Close the database."""
        self._database.close()

    def next_offset(self, topic: str, partition: int) -> int | None:
        """Return the offset to continue at; None for a new table."""
        found = self._database.execute(
            "SELECT next FROM offsets WHERE topic = ? AND partition = ?", (topic, partition)
        ).fetchone()
        return found[0] if found else None

    def apply(self, changes: Iterable[Change], offsets: Mapping[tuple[str, int], int]) -> None:
        """Apply changes and save the next offsets, in one transaction."""
        with self._database as transaction:
            for change in changes:
                key = (change.key or b"").decode()
                if change.value is None:
                    transaction.execute("DELETE FROM rows WHERE id = ?", (key,))
                else:
                    content = json.dumps(change.value)
                    transaction.execute("INSERT OR REPLACE INTO rows VALUES (?, ?)", (key, content))
            rows = [(*partition, offset) for partition, offset in offsets.items()]
            transaction.executemany("INSERT OR REPLACE INTO offsets VALUES (?, ?, ?)", rows)


def feed(topic: str, table: Table, *, follow: bool) -> int:
    """Apply all changes; return their number. `follow`: also wait for new ones."""
    count = 0
    with Client(os.environ.get("QUORUMLOG_SERVERS", "localhost:9650")) as client:
        end = None if follow else "latest"
        with client.consumer(topic, end=end, value_deserializer=JsonDeserializer()) as consumer:
            for partition in consumer.assignment():
                # If changes were deleted before this program read them, the next read raises an error.
                if (offset := table.next_offset(*partition)) is not None:
                    consumer.seek(*partition, offset)
            while not consumer.finished:
                changes = consumer.getmany(timeout_ms=WAIT_MS, max_records=AT_ONCE)
                table.apply(changes, {each: consumer.position(*each) for each in consumer.assignment()})
                count += len(changes)
    return count


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the program; return the exit code."""
    parser = argparse.ArgumentParser(description="Copy changes from a topic to a SQLite table.")
    parser.add_argument("topic")
    parser.add_argument("database")
    parser.add_argument("--once", action="store_true", help="stop after the existing changes")
    options = parser.parse_args(arguments)
    table = Table(options.database)
    try:
        print(f"{feed(options.topic, table, follow=not options.once)} changes applied")
    except QuorumlogError as error:
        print(error, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    finally:
        table.close()
    return 0


if __name__ == "__main__":
    sys.exit(main())
