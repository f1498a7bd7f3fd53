"""FileStore: persists a table in an SQLite file, so that a restarted program resumes where it stopped.

A batch's entries and the partitions' positions are written in one transaction. It is not synced: after a
power loss the file has a slightly older state, and the table resumes from there.

Keys arrive in no order, so each commit would rewrite a page for each record. While a table loads, the store
therefore gathers records, writes them in the order of their keys, and commits only now and then.

Staged records are written in a transaction that stays open, so a crash or a close discards them. The file's
exclusive lock rules out a second connection for reads. Instead, that transaction copies the entries that it
replaces to a table of its own, which it drops before it commits. A temporary table would be in memory.
"""

from __future__ import annotations

import heapq
import logging
import os
import sqlite3
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from itertools import chain, groupby, islice
from operator import itemgetter
from pathlib import Path
from typing import Final, TypeAlias

from quorumlog.client.base.errors import InvalidRequest
from quorumlog.client.base.records import Record
from quorumlog.client.base.table_entry import TableEntry
from quorumlog.client.consumer.history import Mark, marks_of
from quorumlog.client.table.store import STEP_RECORDS

logger = logging.getLogger("quorumlog.client")

_MODE: Final = 0o600  # the file has the values in plain text, even those of an encrypted topic
# With `temp_store` on disk, each statement of a large transaction would write its own journal.
_SCHEMA: Final = """
pragma locking_mode = exclusive;
pragma journal_mode = wal;
pragma synchronous = normal;
pragma temp_store = memory;
create table if not exists quorumlog_table
    (key blob primary key, value blob, partition integer, offset integer, timestamp_ms integer) without rowid;
create table if not exists quorumlog_positions (partition integer primary key, next_offset integer);
create table if not exists quorumlog_tombstones
    (key blob primary key, partition integer, append_time_ms integer) without rowid;
create table if not exists quorumlog_source (topic text);
"""
# Files of release 35a39b7 lack this column in these tables.
_ADD_APPEND_TIME: Final = "alter table {} add column append_time_ms integer default 0"
_TIMED: Final = ("quorumlog_table", "quorumlog_positions")
# The changes of some rows, in their order. A later tombstone in another partition overrides a row.
_CHANGES: Final = """
with given (key, value, partition, offset, timestamp_ms, append_time_ms) as (values {}),
changes as (select * from given where not exists (
    select 1 from quorumlog_tombstones as later
    where later.key = given.key and later.partition != given.partition
    and later.append_time_ms > given.append_time_ms
))
"""
_PUT: Final = """
insert into quorumlog_table select * from changes where true on conflict (key) do update
set (value, partition, offset, timestamp_ms, append_time_ms) =
    (excluded.value, excluded.partition, excluded.offset, excluded.timestamp_ms, excluded.append_time_ms)
where partition = excluded.partition or append_time_ms <= excluded.append_time_ms
"""
_PUT_ROWS: Final = 50  # in one statement, which is twice as fast as one for each
_DELETE: Final = (  # for one row
    "delete from quorumlog_table where key = (select key from changes) "
    "and (partition = ?3 or append_time_ms < ?6)",
    "insert or replace into quorumlog_tombstones select key, partition, append_time_ms from changes",
)
_COLUMNS: Final = "value, partition, offset, timestamp_ms"
# A null value means that the key had no entry.
_CREATE_REPLACED: Final = f"create table quorumlog_replaced (key blob primary key, {_COLUMNS}) without rowid"
_KEEP_REPLACED: Final = f"""
insert or ignore into quorumlog_replaced
select staged.key, {_COLUMNS} from (select ? as key) as staged left join quorumlog_table using (key)
"""
# They are queried one by one, because SQLite would sort their union again for each page.
_BEFORE_STAGED: Final = (
    "(select * from quorumlog_table where key not in (select key from quorumlog_replaced))",
    "(select * from quorumlog_replaced where value is not null)",
)
_IS_TRIMMED: Final = "offset < ? and offset < start_of(partition)"  # the first test saves most calls
_PAGE: Final = 1_000
_GATHERED_BYTES_MAX: Final = 64 << 20
_ROW_BYTES: Final = 230  # of memory, beside its key and value
_COMMIT_S: Final = (
    30.0  # of a load: a crash loses that much, and each commit copies the changed pages once more
)

# Key, value, partition, offset, timestamp and append time.
_Row: TypeAlias = tuple[bytes, bytes | None, int, int, int, int]


@cache
def _for_rows(statement: str, count: int) -> str:
    return _CHANGES.format(", ".join(["(?, ?, ?, ?, ?, ?)"] * count)) + statement


def _rows_of(records: Sequence[Record]) -> list[_Row]:
    return [
        (key, value, partition, offset, timestamp_ms, append_time_ms)
        for _, partition, offset, timestamp_ms, append_time_ms, key, value, _, _ in records
        if key is not None
    ]


class _Gathered:
    """Loaded records that are not written yet."""

    def __init__(self) -> None:
        self.rows: list[_Row] = []
        self.marks: dict[int, Mark] = {}
        self.size = 0

    def add(self, records: Sequence[Record]) -> None:
        self.rows += (rows := _rows_of(records))
        self.marks |= marks_of(records)
        self.size += sum([_ROW_BYTES + len(row[0]) + len(row[1] or b"") for row in rows])


class FileStore:
    """A Store in an SQLite file. A file belongs to one table, and to one process at a time."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self._path = os.fspath(path)
        self._opened: sqlite3.Connection | None = None
        self._has_staged = False
        self._gathered = _Gathered()
        self._commit_at_s = 0.0  # of the transaction of a load

    @property
    def _database(self) -> sqlite3.Connection:
        assert self._opened is not None, "the table's SQLite file must be opened before it is used"
        return self._opened

    @property
    def _visible(self) -> Sequence[str]:
        """The tables or subqueries with the entries that reads see. No key is in two of them."""
        return _BEFORE_STAGED if self._has_staged else ("quorumlog_table",)

    @contextmanager
    def _staging(self) -> Iterator[None]:
        """Write without a commit. A failure discards everything that is staged."""
        try:
            if not self._has_staged:
                self._database.execute("begin")
                self._database.execute(_CREATE_REPLACED)
                self._has_staged = True
            yield
        except BaseException:
            self._roll_back()
            raise

    def _roll_back(self) -> None:
        self._has_staged, self._gathered = False, _Gathered()
        self._database.rollback()

    def open(self, source: str) -> dict[int, Mark]:
        if self._opened is None:
            self._opened = _connect(self._path)
        self._gathered = _Gathered()
        if self._database.execute("select topic from quorumlog_source").fetchall() != [(source,)]:
            self.clear()
            with self._database:
                self._database.execute("insert into quorumlog_source values (?)", (source,))
        return {row[0]: Mark(*row[1:]) for row in self._database.execute("select * from quorumlog_positions")}

    def apply(self, records: Sequence[Record]) -> None:
        had_staged, self._has_staged = self._has_staged, False
        with self._database:
            if had_staged:
                self._database.execute("drop table quorumlog_replaced")
            self._write(records)

    def load(self, records: Sequence[Record], *, is_last: bool) -> Iterator[None]:
        gathered = self._gathered
        gathered.add(records)
        if not is_last and gathered.size < _GATHERED_BYTES_MAX:
            return
        if not self._database.in_transaction:
            self._commit_at_s = time.monotonic() + _COMMIT_S
        try:
            rows = gathered.rows
            rows.sort(key=itemgetter(0))  # it keeps the order of each key's records
            for first in range(0, len(rows), STEP_RECORDS):
                self._write_rows(rows[first : first + STEP_RECORDS])
                yield
            self._write_marks(gathered.marks)
            self._gathered = _Gathered()
            if is_last or time.monotonic() >= self._commit_at_s:
                self._database.commit()
        except sqlite3.Error:
            self._roll_back()
            raise

    def stage(self, records: Sequence[Record]) -> None:
        with self._staging():
            keys = {(each.key,) for each in records if each.key is not None}
            self._database.executemany(_KEEP_REPLACED, sorted(keys))  # neighbours share pages
            self._write(records)

    def replace(self, key: bytes, newest: Record | None) -> None:
        has_staged = self._has_staged
        with self._staging() if has_staged else self._database:
            for name in ("table", "tombstones", "replaced") if has_staged else ("table", "tombstones"):
                self._database.execute(f"delete from quorumlog_{name} where key = ?", (key,))
            self._write_rows(_rows_of([] if newest is None else [newest]))

    def _write(self, records: Sequence[Record]) -> None:
        self._write_rows(_rows_of(records))
        self._write_marks(marks_of(records))

    def _write_marks(self, marks: Mapping[int, Mark]) -> None:
        ends = [(partition, *mark[:2]) for partition, mark in marks.items()]
        self._database.executemany("insert or replace into quorumlog_positions values (?, ?, ?)", ends)

    def _write_rows(self, rows: Sequence[_Row]) -> None:
        if not self._database.in_transaction:  # sqlite3 begins none for a statement that starts with `with`
            self._database.execute("begin")
        for is_tombstone, run in groupby(rows, lambda row: row[1] is None):
            while own := list(islice(run, 1 if is_tombstone else _PUT_ROWS)):
                for statement in _DELETE if is_tombstone else (_PUT,):
                    self._database.execute(_for_rows(statement, len(own)), [*chain.from_iterable(own)])

    def purge(self, until_ms: int) -> None:
        if self._gathered.rows:  # a tombstone may have to override one of them
            return
        with self._staging() if self._has_staged else self._database:
            self._database.execute("delete from quorumlog_tombstones where append_time_ms <= ?", (until_ms,))

    def trim(self, starts: Mapping[int, int]) -> None:
        database, highest = self._database, (max(starts.values()),)
        database.create_function("start_of", 1, lambda partition: starts.get(partition, 0))
        has_staged = self._has_staged
        with self._staging() if has_staged else database:
            database.execute(f"delete from quorumlog_table where {_IS_TRIMMED}", highest)
            if has_staged:
                database.execute(f"update quorumlog_replaced set value = null where {_IS_TRIMMED}", highest)

    def clear(self) -> None:
        self._roll_back()
        with self._database:
            for name in ("table", "tombstones", "positions", "source"):
                self._database.execute(f"delete from quorumlog_{name}")
        # Every redaction leads here, and deleted rows stay legible in free pages and in the WAL. Rebuilding
        # the empty file costs less than `secure_delete`, which slows down each write. If a crash interrupts
        # this, open() finds no source, and repeats it.
        self._database.execute("vacuum")
        self._database.execute("pragma wal_checkpoint(truncate)").fetchall()

    def get(self, key: bytes) -> TableEntry[bytes] | None:
        for part in self._visible:
            found = self._database.execute(f"select {_COLUMNS} from {part} where key = ?", (key,))
            if (row := found.fetchone()) is not None:
                return TableEntry(*row)
        return None

    def items(self) -> Iterable[tuple[bytes, TableEntry[bytes]]]:
        return heapq.merge(*map(self._items_of, self._visible), key=itemgetter(0))

    def _items_of(self, part: str) -> Iterator[tuple[bytes, TableEntry[bytes]]]:
        last, beyond = b"", ">="  # the first key may be empty
        while True:
            query = f"select key, {_COLUMNS} from {part} where key {beyond} ? order by key limit ?"
            rows = self._database.execute(query, (last, _PAGE)).fetchall()
            for key, *entry in rows:
                yield key, TableEntry(*entry)
            if len(rows) < _PAGE:
                return
            last, beyond = rows[-1][0], ">"

    def __len__(self) -> int:
        counts = [self._database.execute(f"select count(*) from {part}").fetchone() for part in self._visible]
        return sum(int(count) for (count,) in counts)

    def close(self) -> None:
        if self._opened is not None:
            self._opened.close()
            self._opened, self._has_staged, self._gathered = None, False, _Gathered()


def _connect(path: str) -> sqlite3.Connection:
    """Open a file with exclusive access. Raises InvalidRequest."""
    if path not in ("", ":memory:"):
        # Never open a file that exists: closing it would release the lock of another table in this process.
        with suppress(OSError):  # SQLite reports why it cannot be created
            os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, _MODE))
    try:
        database = sqlite3.connect(path, timeout=0, check_same_thread=False)
        try:
            database.executescript(_SCHEMA)
            for table in _TIMED:
                if "append_time_ms" not in [
                    row[1] for row in database.execute(f"pragma table_info({table})")
                ]:
                    database.execute(_ADD_APPEND_TIME.format(table))
            _restrict(database)
        except BaseException:
            database.close()
            raise
    except sqlite3.Error as error:
        is_locked = getattr(error, "sqlite_errorname", "").startswith(("SQLITE_BUSY", "SQLITE_LOCKED"))
        problem = "the file is in use by another table" if is_locked else str(error)
        raise InvalidRequest(f"store {path}: {problem}") from error
    return database


def _restrict(database: sqlite3.Connection) -> None:
    """Make an existing file private. SQLite gives its mode to the side files that it creates later."""
    _, _, path = database.execute("pragma database_list").fetchone()
    for suffix in ("", "-wal", "-shm", "-journal") if path else ():
        try:
            Path(path + suffix).chmod(_MODE)
        except FileNotFoundError:
            continue
        except OSError as error:
            logger.warning("store %s: cannot set its mode to %o: %s", path + suffix, _MODE, error.strerror)
