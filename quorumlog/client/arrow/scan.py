"""AsyncScan, Scan and Split: a range of a topic as a stream of Arrow record batches."""

from __future__ import annotations

import sys
from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from quorumlog.client.arrow.omissions import Omissions
from quorumlog.client.arrow.options import ScanOptions
from quorumlog.client.arrow.ranges import Chunk, Chunks, TopicRange
from quorumlog.client.arrow.stream import Stream
from quorumlog.client.base import errors
from quorumlog.client.base.arguments import whole_number
from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.client.base.off_loop import in_thread
from quorumlog.client.base.surface import Surface
from quorumlog.client.base.wait_limit import WaitLimit
from quorumlog.client.connection.connection import Connection
from quorumlog.client.network.network_link import NetworkLink
from quorumlog.proto import extras

if TYPE_CHECKING:
    from quorumlog.client.arrow.columns import Columns

_SPLITS_MAX: Final = 100_000  # each opens its own connections
_SAMPLE_ROWS: Final = 4096  # per chunk, while the number of fields is unknown


async def open_scan(connection: Connection, records: TopicRange, options: ScanOptions) -> AsyncScan:
    """Return a scan of a range, after inferring its schema if necessary."""
    columns = await in_thread(_columns, options)  # importing pyarrow would block the loop
    if options.schema is not None:
        await _check_names(connection, records, columns)
    elif options.values == "json":
        await _infer(connection, records, columns, options.infer_rows)
        if columns.must_relearn:
            await _infer(connection, records, columns, options.infer_rows)
    return AsyncScan(connection, records, columns)


async def _infer(connection: Connection, records: TopicRange, columns: Columns, rows: int | None) -> None:
    left = rows or sys.maxsize
    async with aclosing(records.chunks(connection, _SAMPLE_ROWS)) as chunks:
        while left and (chunk := await anext(chunks, None)):
            left -= await in_thread(columns.learn, chunk, left)


async def _check_names(connection: Connection, records: TopicRange, columns: Columns) -> None:
    """Refuse a schema that has a column's name, such as value_timestamp, in place of its field's.

    A field may really have that name, so this reads until a record shows that.
    """
    names = columns.prefixed_names()
    unseen = {*names, *names.values()}
    async with aclosing(records.chunks(connection, _SAMPLE_ROWS)) as chunks:
        while unseen.intersection(names) and (chunk := await anext(chunks, None)):
            unseen -= await in_thread(columns.occurring, chunk, unseen)
    for name, field in names.items():
        if name in unseen and field not in unseen:
            raise errors.UnknownOption(
                f"schema: no record has the field {name!r}; ask for {field!r}, whose column gets that name",
                hint="if both are real fields, name both in the schema",
            )


async def batches_of(scan: AsyncScan, omissions: Omissions) -> AsyncGenerator[Any, None]:
    """Yield a scan's record batches, and note what they leave out."""
    async with aclosing(scan._chunks()) as chunks:
        async for chunk in chunks:
            if (batch := await in_thread(scan._columns.batch, chunk, omissions)) is not None:
                yield batch
    omissions.warn(scan._records.topic)


def _columns(options: ScanOptions) -> Columns:
    try:
        extras.require("arrow", "reading a topic as a table")
    except extras.MissingExtra as error:
        raise errors.MissingExtra(str(error)) from None
    from quorumlog.client.arrow.columns import Columns

    return Columns(options)


class _Rows(Surface):
    def __init__(self, records: TopicRange, columns: Columns) -> None:
        self._records = records
        self._columns = columns

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._records}>"

    @property
    def schema(self) -> Any:
        """The columns, as a `pyarrow.Schema`."""
        return self._columns.schema

    @property
    def topic_id(self) -> int:
        """The topic's id. A read raises TopicReplaced if the topic has been recreated."""
        return self._records.topic_id

    @property
    def offsets(self) -> dict[int, range]:
        """The offsets that are read, by partition."""
        return dict(self._records.offsets)


class AsyncScan(_Rows):
    """A fixed range of a topic as a table. Create it with AsyncClient.scan().

    `async for` yields `pyarrow.RecordBatch` objects. Otherwise it behaves like Scan.
    """

    def __init__(self, connection: Connection, records: TopicRange, columns: Columns) -> None:
        super().__init__(records, columns)
        self._connection = connection

    async def __aiter__(self) -> AsyncIterator[Any]:
        async with aclosing(batches_of(self, Omissions())) as batches:
            async for batch in batches:
                yield batch

    async def to_table(self) -> Any:
        """Read all rows into a `pyarrow.Table`."""
        return self._columns.reader([batch async for batch in self]).read_all()

    def splits(self, count: int) -> list[Split]:
        """Divide the scan for other processes; see Scan.splits()."""
        count = whole_number("count", count, 1, _SPLITS_MAX)
        if not self._connection.is_remote:
            raise errors.Unsupported(
                "splits: other processes cannot reach an embedded log", hint="read the scan itself"
            )
        nodes = sorted(self._connection.book.members) or [""]
        return [
            Split(self._connection, part, self._columns, nodes[number % len(nodes)])
            for number, part in enumerate(self._records.divided(count))
        ]

    def _chunks(self) -> Chunks:
        return self._records.chunks(self._connection, self._columns.max_rows)


class _BlockingRows(_Rows, ABC):
    """Fetches on the event loop, and builds the record batches in the thread that reads them."""

    def __init__(self, connection: Connection, records: TopicRange, columns: Columns) -> None:
        super().__init__(records, columns)
        self._limit = WaitLimit(connection.options.request_timeout_ms, errors.Timeout, has_steps=True)

    @abstractmethod
    def _open(self) -> tuple[LoopThread, Chunks]:
        """Return new chunks, and the thread on which to fetch them."""

    def __iter__(self) -> Iterator[Any]:
        return filter(None, self._batches())

    def _batches(self) -> Iterator[Any]:
        thread, chunks = self._open()
        omissions = Omissions()
        try:
            while chunk := thread.call(_next_chunk, chunks, limit=self._limit):
                yield self._columns.batch(chunk, omissions)
        finally:
            del chunks  # asyncio now closes it on its loop. Waiting for that could hang a garbage collection
        if not isinstance(self, Split):  # the other splits may have what one lacks
            omissions.warn(self._records.topic)

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return self._columns.reader(Stream(self._batches())).__arrow_c_stream__(requested_schema)

    def to_table(self) -> Any:
        """Read all rows into a `pyarrow.Table`."""
        return self._columns.reader(list(self)).read_all()


async def _next_chunk(chunks: Chunks) -> Chunk | None:
    return await anext(chunks, None)


class Scan(_BlockingRows):
    """A fixed range of a topic as an Arrow stream for pandas, Polars or DuckDB. Create it with Client.scan().

    Iteration yields `pyarrow.RecordBatch` objects of a few megabytes, ordered by partition and offset. It can
    be read repeatedly and from any thread, while its client is open. Reads raise DeserializationFailed, and
    OffsetOutOfRange or UnknownTopic if the range has been trimmed or the topic deleted.
    """

    def __init__(self, thread: LoopThread, scan: AsyncScan) -> None:
        super().__init__(scan._connection, scan._records, scan._columns)
        self._thread = thread
        self._scan = scan

    def __reduce__(self) -> str:
        raise errors.WrongType("a scan belongs to its client and cannot be pickled; pickle its splits(n)")

    def splits(self, count: int) -> list[Split]:
        """Divide the scan into `count` consecutive parts of equally many offsets, or fewer if it is short.

        Raises Unsupported for an embedded log.
        """
        return self._scan.splits(count)

    def _open(self) -> tuple[LoopThread, Chunks]:
        return self._thread, self._scan._chunks()


class Split(_BlockingRows):
    """A part of a scan that can be pickled. Read it like a Scan: each read opens its own connection.

    A pickle contains the client's password or token, and the paths of its TLS files.
    """

    def __init__(self, connection: Connection, records: TopicRange, columns: Columns, node_id: str) -> None:
        super().__init__(connection, records, columns)
        self._options = connection.options
        self._addresses = [endpoint.address for endpoint in connection.book]  # a bootstrap server may die
        self.cluster_id = connection.book.cluster_id  #: A read of another cluster raises WrongCluster.
        self.node_id = node_id  #: The preferred replica. If it fails, the read continues on another.

    def _open(self) -> tuple[LoopThread, Chunks]:
        return LoopThread.shared(), self._chunks()

    async def _chunks(self) -> Chunks:
        # Any replica that has the records will do, even during an election.
        options = replace(self._options, bootstrap_servers=self._addresses, require_leader=False)
        if options.connect_timeout_ms < options.request_timeout_ms:  # connecting is part of the first read
            options = replace(options, connect_timeout_ms=options.request_timeout_ms)
        link = NetworkLink(options.client_id, options.tls, fast_wire=options.fast_wire)
        connection = Connection(options, link)
        connection.belong_to(self.cluster_id)
        try:
            await connection.connect()
            async with aclosing(
                self._records.chunks(connection, self._columns.max_rows, self.node_id)
            ) as chunks:
                async for chunk in chunks:
                    yield chunk
        finally:
            await connection.close()
