"""Stores a group's offsets in the application's own database, for exactly-once processing.

The table has one row per group and partition, with the next offset and the fence (the generation number of
the partition's assignment). A partition's new owner first writes its fence, in a separate transaction that
waits for any commit in progress. From then on, every save() by the old owner fails.

After the group's offsets are reset, the partition's next owner overwrites the stored offset. After a restore
from a backup, it caps that offset at the partition's end. It does either only if the row's fence predates the
reset or restore, so the change is made once.

A partition without a row must not silently resume at an offset that was committed without this database; see
consumer/group/claims.py.

The optional column `mark` holds the saved offset and the timestamps of the last processed record. The
consumer compares them with the log to detect a rollback; see consumer/history.py.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any, Final, Literal, TypeAlias, get_args

from quorumlog.client.base.errors import GroupFenced, UnknownOption
from quorumlog.client.base.records import Record
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.consumer.group.claims import DetailedClaim, RowsMissing
from quorumlog.client.consumer.group.options import Claim
from quorumlog.client.consumer.history import Mark

IfMissing: TypeAlias = Literal["raise", "rebuild", "adopt"]

_TABLE: Final = "quorumlog_offsets"
_COLUMNS: Final = (
    "consumers varchar(249) not null, topic varchar(249) not null, part integer not null, "
    "source varchar(64) not null, next_offset bigint not null, fence bigint not null, "
    "mark varchar(64), primary key (consumers, topic, part)"
)
_KEY: Final = "consumers = ? and topic = ? and part = ?"
_CREATE: Final = f"create table if not exists {{table}} ({_COLUMNS})"
_ADD_MARK: Final = "alter table {table} add column mark varchar(64)"
_NO_ROWS: Final = "select * from {table} where 1 = 0"
_CLAIM: Final = (
    "update {table} set next_offset = case when fence < ? then ? else next_offset end, fence = ? "
    f"where {_KEY} and source = ? and fence <= ?"
)
_REWIND: Final = (  # it locks the row even if the offset is not ahead yet
    "update {table} set next_offset = case when next_offset > ? then ? else next_offset end "
    f"where {_KEY} and fence < ?"
)
_FIND: Final = f"select * from {{table}} where {_KEY}"
_BEGIN: Final = (
    "insert into {table} (fence, next_offset, source, consumers, topic, part) values (?, ?, ?, ?, ?, ?)"
)
_RENEW: Final = f"update {{table}} set fence = ?, next_offset = ?, source = ? where {_KEY}"
_UNMARK: Final = f"update {{table}} set mark = null where {_KEY}"
_SAVE_MARKED: Final = f"update {{table}} set next_offset = ?, mark = ? where {_KEY} and fence = ?"
_SAVE: Final = f"update {{table}} set next_offset = ? where {_KEY} and fence = ?"


class _Offsets:
    """The logic that SqlOffsets and AsyncpgOffsets share."""

    def __init__(
        self, connect: Callable[[], Any], table: str = _TABLE, *, if_missing: IfMissing = "raise"
    ) -> None:
        """Create an offset store for one consumer. `connect` opens a short-lived database connection.

        `if_missing`: what to do if the group has committed an offset in the cluster, but the database has
        none for that partition. "raise" stops the consumer with OffsetsMissing, "rebuild" reads the partition
        from its start, and "adopt" resumes at the cluster's offset.
        """
        if if_missing not in get_args(IfMissing):
            expected = ", ".join(get_args(IfMissing))
            raise UnknownOption(f"if_missing: expected one of {expected}, got {if_missing!r}")
        if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_.]*", table):
            raise UnknownOption(f"table: expected a name without quotes, got {table!r}")
        self._connect = connect
        self._table = table
        self._if_missing = if_missing
        self._group = ""
        self._fences: dict[TopicPartition, int] = {}
        self._has_marks = False  # the table has that column
        self._history_marks: dict[TopicPartition, Mark] = {}  # of the last claim: the consumer checks them
        self._on_fenced: Callable[[], None] = lambda: None  # set by the consumer, which rewinds

    def _row(self, place: TopicPartition) -> tuple[str, str, int]:
        return self._group, *place

    def _claiming(self, place: TopicPartition, claim: Claim) -> tuple[object, ...]:
        """Return the SQL parameters that take over a partition's row with a new fencing token."""
        sought_at = claim.sought_at if isinstance(claim, DetailedClaim) else 0
        return sought_at, claim.offset, claim.fence, *self._row(place), claim.source, claim.fence

    def _rewinding(self, place: TopicPartition, claim: Claim) -> list[tuple[object, ...]]:
        """Return SQL parameters that cap a stored offset at the partition's end after a backup restore."""
        restored_ends = claim.restored_ends if isinstance(claim, DetailedClaim) else ()
        return [(end, end, *self._row(place), fence) for fence, end in restored_ends]

    def _first_offset(self, claim: Claim) -> int | None:
        """Return the offset for a new row, or None if the consumer must first ask the cluster."""
        if not isinstance(claim, DetailedClaim) or self._if_missing == "adopt":
            return claim.offset
        return claim.offset if claim.sought_at or not claim.offset else claim.first_offset

    def _complete(self, found: Mapping[TopicPartition, int | None]) -> dict[TopicPartition, int]:
        """Return the offsets of a claim. Raises RowsMissing unless each partition has one."""
        if missing := [place for place, offset in found.items() if offset is None]:
            raise RowsMissing(missing, rebuilds=self._if_missing == "rebuild")
        return {place: offset for place, offset in found.items() if offset is not None}

    def _resumed(self, place: TopicPartition, row: Mapping[str, Any]) -> int:
        """Return the offset in a database row, and keep the row's timestamps for detecting lost records."""
        offset = int(row["next_offset"])
        if (row.get("mark") or "").startswith(f"{offset}/"):
            self._history_marks[place] = Mark(*map(int, row["mark"].split("/")))
        return offset

    def _saving(self, place: TopicPartition, mark: Mark) -> tuple[str, tuple[object, ...]]:
        """Return the statement that saves an offset, and its values."""
        where = *self._row(place), self._fences.get(place, -1)
        if not self._has_marks:
            return _SAVE, (mark.offset, *where)
        return _SAVE_MARKED, (mark.offset, "/".join(map(str, mark)), *where)

    def _refused(self, place: TopicPartition) -> GroupFenced:
        """Handle a save that was rejected because another consumer owns the partition; return the error.

        The application will roll back its SQL transaction, which may cover other partitions too. So all
        further saves fail until the consumer has reloaded the stored offsets.
        """
        self._fences.clear()
        self._on_fenced()
        return self._fenced(place)

    def _fenced(self, place: TopicPartition) -> GroupFenced:
        name = f"{place.topic}/{place.partition}"
        return GroupFenced(
            f"{name} was reassigned to another consumer of {self._group}; roll back the transaction"
        )

    def _last(self, records: Iterable[Record[Any, Any]]) -> dict[TopicPartition, Mark]:
        """Return the offset to save for each partition of `records`. Raises GroupFenced after a rebalance."""
        found: dict[TopicPartition, Mark] = {}
        for record in records:
            place = TopicPartition(record.topic, record.partition)
            if record.fence and record.fence != self._fences.get(place):  # read before a rebalance
                raise self._refused(place)
            if place not in found or record.offset >= found[place].offset:
                found[place] = Mark.after(record)
        return found


class SqlOffsets(_Offsets):
    """Stores a group's offsets in your SQL database, so that they commit atomically with your results.

        offsets = SqlOffsets(lambda: sqlite3.connect("bar.db"))
        offsets.create_table()
        with client.consumer("orders", group="billing", offsets=offsets) as consumer:
            for record in consumer:
                with database:  # one transaction
                    database.execute("insert into drinks values (?)", [record.value])
                    offsets.save(database, record)

    It works with DB-API drivers, Django and SQLAlchemy. The default `table` is `quorumlog_offsets`.
    """

    def create_table(self) -> None:
        """Create the offsets table if it does not exist."""
        connection = self._connect()
        try:
            try:
                self._execute(connection, _CREATE)
            except Exception:  # noqa: BLE001 - PostgreSQL fails all but one of those that create it together
                connection.rollback()
                self._execute(connection, _CREATE)
            is_current = "mark" in _columns(self._execute(connection, _NO_ROWS))
            connection.commit()
            if not is_current:
                with suppress(Exception):  # another worker was faster, or this user does not own the table
                    self._execute(connection, _ADD_MARK)
                    connection.commit()
        finally:
            connection.close()

    def claim(self, group: str, claims: Mapping[TopicPartition, Claim]) -> dict[TopicPartition, int]:
        """Fence the previous owners of partitions and return the stored offsets. The consumer calls this."""
        self._group, self._history_marks = group, {}
        connection = self._connect()
        try:
            self._has_marks = "mark" in _columns(self._execute(connection, _NO_ROWS))
            found = {place: self._claim(connection, place, claim) for place, claim in claims.items()}
            connection.commit()
        finally:
            connection.close()
        offsets = self._complete(found)
        self._fences.update({place: claim.fence for place, claim in claims.items()})
        return offsets

    def save(self, connection: Any, *records: Record[Any, Any]) -> None:
        """Mark these records as processed, within your open transaction on `connection`.

        Raises GroupFenced if another consumer owns one of the partitions. Roll back the transaction and
        discard the records that you still hold; the consumer resumes at the offsets in the database.
        """
        for place, mark in self._last(records).items():
            statement, values = self._saving(place, mark)
            if self._execute(connection, statement, *values).rowcount != 1:
                raise self._refused(place)

    def _claim(self, connection: Any, place: TopicPartition, claim: Claim) -> int | None:
        row, start = self._row(place), (claim.fence, claim.offset, claim.source)
        for values in self._rewinding(place, claim):
            self._execute(connection, _REWIND, *values)
        is_claimed = self._execute(connection, _CLAIM, *self._claiming(place, claim)).rowcount == 1
        cursor = self._execute(connection, _FIND, *row)
        columns, found = _columns(cursor), cursor.fetchone()
        if found is None:
            if (first := self._first_offset(claim)) is not None:
                self._execute(connection, _BEGIN, claim.fence, first, claim.source, *row)
            return first
        found = dict(zip(columns, found.values() if isinstance(found, Mapping) else found, strict=True))
        if is_claimed:
            return self._resumed(place, found)
        if found["source"] == claim.source:
            raise self._fenced(place)
        self._execute(connection, _RENEW, *start, *row)  # the row belongs to a deleted topic or another log
        if self._has_marks:
            self._execute(connection, _UNMARK, *row)
        return claim.offset

    def _execute(self, connection: Any, statement: str, *values: object) -> Any:
        """Run a statement with the table's name and the driver's placeholders; return its cursor."""
        statement = statement.format(table=self._table)
        if hasattr(connection, "get_bind"):  # SQLAlchemy's Session
            connection = connection.connection()
        if hasattr(connection, "exec_driver_sql"):  # its Connection would not commit what a cursor writes
            return connection.exec_driver_sql(_in_style(statement, connection.dialect.paramstyle), values)
        cursor = connection.cursor()
        cursor.execute(_in_style(statement, _paramstyle(connection, cursor)), values)
        return cursor


def _columns(cursor: Any) -> list[str]:
    """Return the lowercase column names of a DB-API cursor or an SQLAlchemy result."""
    names = [each[0] for each in cursor.description] if hasattr(cursor, "description") else cursor.keys()
    return [name.lower() for name in names]


def _paramstyle(connection: Any, cursor: Any) -> str:
    """Return the driver's style of placeholders. The connection may be a subclass, or a pool's proxy."""
    for kind in (*type(connection).__mro__, *type(cursor).__mro__):
        package = kind.__module__.partition(".")[0]
        style = "format" if package == "django" else getattr(sys.modules.get(package), "paramstyle", None)
        if isinstance(style, str):
            return style
    return "qmark"


def _in_style(statement: str, paramstyle: str) -> str:
    return statement if paramstyle == "qmark" else statement.replace("?", "%s")


class AsyncpgOffsets(_Offsets):
    """The asyncpg version of SqlOffsets. `connect` and the methods are coroutine functions."""

    async def create_table(self) -> None:
        """Create the offsets table if it does not exist."""
        connection = await self._connect()
        try:
            try:
                await connection.execute(self._sql(_CREATE))
            except Exception:  # noqa: BLE001 - see SqlOffsets.create_table()
                await connection.execute(self._sql(_CREATE))
            if not await self._finds_marks(connection):
                with suppress(Exception):
                    await connection.execute(self._sql(_ADD_MARK))
        finally:
            await connection.close()

    async def claim(self, group: str, claims: Mapping[TopicPartition, Claim]) -> dict[TopicPartition, int]:
        """Fence the previous owners of partitions and return the stored offsets. The consumer calls this."""
        self._group, self._history_marks = group, {}
        connection = await self._connect()
        try:
            async with connection.transaction():
                self._has_marks = await self._finds_marks(connection)
                found = {
                    place: await self._claim(connection, place, claim) for place, claim in claims.items()
                }
        finally:
            await connection.close()
        offsets = self._complete(found)
        self._fences.update({place: claim.fence for place, claim in claims.items()})
        return offsets

    async def save(self, connection: Any, *records: Record[Any, Any]) -> None:
        """Mark these records as processed, within your open transaction; see SqlOffsets.save()."""
        for place, mark in self._last(records).items():
            statement, values = self._saving(place, mark)
            if await connection.execute(self._sql(statement), *values) != "UPDATE 1":
                raise self._refused(place)

    async def _finds_marks(self, connection: Any) -> bool:
        query = "select 1 from pg_attribute where attrelid = to_regclass($1) and attname = 'mark'"
        return bool(await connection.fetchval(query, self._table))

    async def _claim(self, connection: Any, place: TopicPartition, claim: Claim) -> int | None:
        row, start = self._row(place), (claim.fence, claim.offset, claim.source)
        for values in self._rewinding(place, claim):
            await connection.execute(self._sql(_REWIND), *values)
        done = await connection.execute(self._sql(_CLAIM), *self._claiming(place, claim))
        found = await connection.fetchrow(self._sql(_FIND), *row)
        if done == "UPDATE 1":
            return self._resumed(place, found)
        if found is None:
            if (first := self._first_offset(claim)) is not None:
                await connection.execute(self._sql(_BEGIN), claim.fence, first, claim.source, *row)
            return first
        if found["source"] == claim.source:
            raise self._fenced(place)
        await connection.execute(self._sql(_RENEW), *start, *row)  # of a topic or a log that is gone
        if self._has_marks:
            await connection.execute(self._sql(_UNMARK), *row)
        return claim.offset

    def _sql(self, statement: str) -> str:
        first, *others = statement.format(table=self._table).split("?")
        return first + "".join(f"${number}{text}" for number, text in enumerate(others, 1))
