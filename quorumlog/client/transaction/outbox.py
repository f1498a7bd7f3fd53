"""AsyncOutbox: relays database rows in order and exactly once, even across crashes."""

from __future__ import annotations

import asyncio
import time
from contextvars import Context
from dataclasses import dataclass, field
from types import TracebackType
from typing import Final, Generic, TypeAlias

from quorumlog.client.base import arguments, errors
from quorumlog.client.base.arguments import HeadersArgument, Timestamp
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.base.metadata import RecordMetadata
from quorumlog.client.base.outcomes import in_doubt
from quorumlog.client.base.records import K, V
from quorumlog.client.base.surface import Surface
from quorumlog.client.connection.connection import Connection
from quorumlog.client.transaction.commit import TransactionOptions, TransactionResult, commit
from quorumlog.client.transaction.content import Content, Sent, counted_size
from quorumlog.client.transaction.transactor import Transactor
from quorumlog.proto import batch
from quorumlog.proto.protocol import MIB, TRANSACTION_BYTES_MAX
from quorumlog.proto.tasks import spawn

ROWS_MAX: Final = 4_096  # in one transaction
DELIVERY_TIMEOUT_MS: Final = 120_000

# Errors that one row of a transaction can cause, by its size, topic or partition.
_ROW_ERRORS: Final = errors.EncodingFailed, errors.InvalidRequest, errors.PermissionDenied


@dataclass(slots=True, eq=False)
class _Row:
    """A validated outbox row."""

    sent: Sent
    mark: int
    size: int  # bytes, as a transaction counts them
    group_size: int = 0  # of its group's rows up to and including this one


# A row, or the error of one that is too large. That is raised once the earlier rows are stored.
_Checked: TypeAlias = _Row | QuorumlogError


@dataclass(slots=True, eq=False)
class _Group:
    """Consecutive outbox rows that are committed in one transaction.

    Application threads add rows while the event loop may seal the group. Both claim the next position with
    dict.setdefault(), which is atomic, so neither a thread switch nor Ctrl-C can leave a row half added.
    """

    previous_mark: int  # of the last row before this group
    ended: asyncio.Event = field(default_factory=asyncio.Event)  # every row is stored or has failed
    stored: list[RecordMetadata] = field(default_factory=list)  # of its first rows, or of all
    _rows: dict[int, _Row | None] = field(default_factory=dict)  # by position; None is the seal

    @property
    def last_mark(self) -> int:
        """The mark of the last accepted row. The group must not be sealed."""
        last = self._rows.get(len(self._rows) - 1)
        return self.previous_mark if last is None else last.mark

    def add(self, row: _Row) -> int | None:
        """Add a row and return its position; or None if the group is sealed or full, or the mark is low."""
        rows = self._rows
        while True:
            last_mark, size = self.previous_mark, row.size
            if position := len(rows):
                if (last := rows[position - 1]) is None:
                    return None
                last_mark, size = last.mark, last.group_size + size
            if row.mark <= last_mark or position >= ROWS_MAX or size > TRANSACTION_BYTES_MAX:
                return None
            row.group_size = size
            if rows.setdefault(position, row) is row:
                return position

    def seal(self) -> list[_Row]:
        """Accept no more rows, and return those that were accepted."""
        while self._rows.setdefault(len(self._rows), None) is not None:
            pass  # a thread has added a row there
        return [row for row in self._rows.values() if row is not None]


class AsyncOutbox(Surface, Generic[K, V]):
    """Copies rows from your database to topics, in order and exactly once (the outbox pattern).

        async with client.outbox("orders-relay") as outbox:
            for row in rows_after(outbox.mark):
                await outbox.send("orders", row.value, key=row.key, mark=row.number)

    Send each row with a `mark`: its increasing position in your table. The cluster stores the last mark
    atomically with the records, so after a crash you resume after `outbox.mark` without duplicates. If
    another process opens the same outbox name, this one raises ProducerFenced.

    Marks must follow the database's commit order. Auto-increment ids may not: a row with a lower id can
    commit later, and would then be skipped.
    """

    def __init__(
        self, connection: Connection, name: str, options: TransactionOptions, delivery_timeout_ms: int
    ) -> None:
        self._connection = connection
        self._options = options
        self._delivery_timeout_ms = delivery_timeout_ms
        self._transactor = Transactor(connection, name)
        self._gathering: _Group | None = None  # while it is set, `_sender` is running
        self._sealed_mark = 0  # of the last accepted row before `_gathering`
        self._sender: asyncio.Task[None] | None = None
        self._progress = asyncio.Event()  # set when a group is sent, which makes space, and when it ends
        self._too_large: tuple[int, QuorumlogError] | None = None  # a mark that no later row may pass
        self._failure: QuorumlogError | None = None
        self._is_open = False

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._transactor.name!r}: mark {self.mark}>"

    async def __aenter__(self) -> AsyncOutbox[K, V]:
        await self._transactor.open(self._connection.deadline())
        self._sealed_mark = self._transactor.mark
        self._is_open = True
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._is_open = False
        if error is None:
            await self.flush()
        elif self._sender is not None:
            self._sender.cancel()
            await asyncio.wait((self._sender,))
            if self._gathering is not None:  # the sender had not begun
                self._fail(errors.ClientClosed("the outbox was closed"), self._gathering)

    @property
    def mark(self) -> int:
        """The `mark` (source position) of the last committed row, or 0. Resume with the row after it."""
        return self._transactor.mark

    async def send(
        self,
        topic: str,
        value: V | None = None,
        key: K | None = None,
        headers: HeadersArgument = None,
        partition: int | None = None,
        timestamp_ms: Timestamp | None = None,
        *,
        mark: int,
    ) -> RecordMetadata:
        """Write a database row as a record and wait for the commit. `mark` is the row's source position.

        Raises AlreadyDone if `mark` is not higher than all earlier marks, and ProducerFenced if another
        process has opened this outbox. After any other delivery error, reopen the outbox to continue.

        If a row is refused, for example as too large, the earlier rows are stored and no later row is sent.
        The error has the row's mark in `metadata["mark"]`.
        """
        return await self._send(*self._checked(topic, value, key, headers, partition, timestamp_ms, mark))

    async def _send(self, row: _Checked, mark: int) -> RecordMetadata:
        group, position = await self._accept(row, mark)
        await group.ended.wait()
        if position >= len(group.stored):
            self._check_failure()
        return group.stored[position]

    async def submit(
        self,
        topic: str,
        value: V | None = None,
        key: K | None = None,
        headers: HeadersArgument = None,
        partition: int | None = None,
        timestamp_ms: Timestamp | None = None,
        *,
        mark: int,
    ) -> None:
        """Like send(), but only buffer the record. Call flush() to wait until it is committed.

        Up to 4,096 records are committed together. This call waits while the buffer is full.
        """
        await self._accept(*self._checked(topic, value, key, headers, partition, timestamp_ms, mark))

    async def flush(self) -> None:
        """Wait until all buffered records are committed. If one fails, raise its error and send no more."""
        while self._sender is not None and not self._sender.done():
            await asyncio.wait((self._sender,))
        self._check_failure()

    # Internal.

    def _checked(
        self,
        topic: str,
        value: V | None,
        key: K | None,
        headers: HeadersArgument,
        partition: int | None,
        timestamp_ms: Timestamp | None,
        mark: int,
    ) -> tuple[_Checked, int]:
        """Validate and serialize a record, and return it with its source position. Thread-safe."""
        topic = arguments.topic_name(topic)
        mark = arguments.whole_number("mark", mark, 1, arguments.INT64_MAX)
        now_ms = time.time_ns() // 1_000_000
        try:
            value_bytes, key_bytes, pairs, partition, stamp = self._options.checked(
                value, key, headers, partition, timestamp_ms, now_ms
            )
        except errors.RecordTooLarge as error:
            return _of_row(error, mark), mark
        record = batch.Record(value_bytes, key_bytes, pairs, stamp)
        if (size := counted_size(record)) > TRANSACTION_BYTES_MAX:
            problem = f"its {size} bytes exceed a transaction's limit of {TRANSACTION_BYTES_MAX // MIB} MiB"
            return _of_row(errors.RecordTooLarge(problem), mark), mark
        return _Row(Sent(topic, record, partition), mark, size), mark

    def _add(self, row: _Checked, mark: int) -> tuple[_Group, int] | None:
        """Add a record to the pending transaction, and return (transaction, the record's index in it).

        `mark` is the row's position in its source database. Returns None if it is not above all earlier
        marks, or if no open transaction has space. Thread-safe.
        """
        group = self._gathering
        if group is None or not self._is_open or isinstance(row, QuorumlogError):
            return None
        if self._too_large is not None and mark >= self._too_large[0]:
            return None
        position = group.add(row)
        return None if position is None else (group, position)

    @property
    def _last_mark(self) -> int:
        return self._sealed_mark if self._gathering is None else self._gathering.last_mark

    async def _accept(self, row: _Checked, mark: int) -> tuple[_Group, int]:
        while True:
            self._check_usable()
            if mark <= (last_mark := self._last_mark):
                await self._stored_up_to(last_mark)  # so that the error's `mark` is a committed one
                raise _passed(mark, last_mark)
            if self._too_large is not None and mark > self._too_large[0]:
                raise errors.copy_of(self._too_large[1])
            if isinstance(row, QuorumlogError):
                self._too_large = mark, row
                await self._stored_up_to(last_mark)
                raise row
            if self._too_large is not None and mark == self._too_large[0]:
                self._too_large = None  # the caller has made the row smaller
            if self._gathering is None:
                self._gathering = _Group(self._sealed_mark)
                if self._sender is None or self._sender.done():
                    # Not in the caller's context: the span of one row is not that of the next ones.
                    self._sender = spawn(self._send_groups(), context=Context())
            if (added := self._add(row, mark)) is not None:
                return added
            await self._progressed()

    async def _progressed(self) -> None:
        self._progress.clear()
        await self._progress.wait()

    async def _stored_up_to(self, mark: int) -> None:
        """Wait until the accepted rows up to `mark` are committed. If one fails, raise its error."""
        while self.mark < mark:
            self._check_failure()
            await self._progressed()

    async def _send_groups(self) -> None:
        """Commit the buffered records, one transaction at a time, until none is left."""
        while (group := self._gathering) is not None:
            rows = group.seal()
            self._gathering, self._sealed_mark = None, rows[-1].mark
            self._progress.set()
            try:
                await self._store(rows, group.stored)
            except BaseException as error:
                self._fail(error, group)
                if not isinstance(error, QuorumlogError):
                    raise
                return
            group.ended.set()
            self._progress.set()

    async def _store(self, rows: list[_Row], stored: list[RecordMetadata]) -> None:
        """Commit rows up to the first that is refused, and add their metadata to `stored`.

        A refusal does not say which row has caused it, so the halves of a refused transaction are tried in
        turn. If only their sum was too large, all rows are stored.
        """
        try:
            stored += (await self._commit(rows)).records
        except _ROW_ERRORS as error:
            if error.outcome_unknown or self._transactor.pending is not None:
                raise
            if len(rows) == 1:
                raise _of_row(error, rows[0].mark) from error.__cause__
        else:
            return
        await self._store(rows[: len(rows) // 2], stored)
        await self._store(rows[len(rows) // 2 :], stored)

    async def _commit(self, rows: list[_Row]) -> TransactionResult:
        """Commit buffered records in one transaction, retrying until the delivery timeout."""
        content = Content([row.sent for row in rows], size=sum(row.size for row in rows))
        deadline = self._connection.deadline(self._delivery_timeout_ms)
        while True:
            attempt = self._connection.deadline(
                min(self._delivery_timeout_ms, self._connection.options.request_timeout_ms)
            )
            try:
                return await commit(
                    self._connection,
                    self._transactor,
                    content,
                    self._options,
                    attempt,
                    rows[-1].mark,
                    again=True,
                )
            except (errors.OutcomeUnknown, errors.Unavailable):
                if deadline.is_over:
                    raise

    def _fail(self, error: BaseException, group: _Group) -> None:
        """Fail all buffered and future records, since committing a later one would skip the failed one."""
        failure = error if isinstance(error, QuorumlogError) else errors.ClientClosed("the outbox was closed")
        if self._transactor.pending is not None:
            failure = in_doubt(failure)
        self._failure = failure
        group.ended.set()
        if self._gathering is not None:
            self._gathering.seal()
            self._gathering.ended.set()
        self._gathering = None
        self._progress.set()

    def _check_failure(self) -> None:
        if self._failure is not None:
            raise self._failure

    def _check_usable(self) -> None:
        self._check_failure()
        if not self._is_open:
            raise errors.ClientClosed("the outbox is not open: use it with `async with`")


def _of_row(error: QuorumlogError, mark: int) -> QuorumlogError:
    """Return an error of the same class that names the row which it has kept from being stored."""
    named = errors.copy_of(error)
    named.message = f"the outbox row with mark {mark} was not stored: {error.message}"
    named.args = (named.message,)
    named.metadata = error.metadata | {"mark": str(mark)}
    if not error.hint or isinstance(error, errors.TransactionTooLarge):  # one row cannot be split
        named.hint = "correct or skip this row, open the outbox again, and resume after its `mark`"
    return named


def _passed(mark: int, last_mark: int) -> errors.AlreadyDone:
    return errors.AlreadyDone(
        f"mark (the source row's position) must increase: got {mark} after {last_mark}",
        metadata={"mark": str(last_mark)},
        hint="this row is in the log only if you have sent it before; send rows in the order of marks",
    )
