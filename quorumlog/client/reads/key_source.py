"""KeySource: fetches a key's records between a consumer's `start` and `end`."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Sequence
from dataclasses import fields
from itertools import takewhile
from typing import Final, NamedTuple

from quorumlog.client.base import errors
from quorumlog.client.base.arguments import shown
from quorumlog.client.base.records import Record
from quorumlog.client.connection.connection import Connection
from quorumlog.client.consumer.options import ConsumerOptions
from quorumlog.client.consumer.starts import LATEST, StartAt, parse_start
from quorumlog.client.reads.key_paging import KeyRead
from quorumlog.client.reads.key_position import KeyPosition
from quorumlog.client.reads.key_stream import follow_key
from quorumlog.client.reads.reader import Reader, records_of
from quorumlog.proto.records_private_pb2 import ConsumeRecordsRequest, ConsumeRecordsResponse

# A resumed consumer fetches its last page again, and a process may have thousands of consumers.
_PAGE_RECORDS: Final = 1_000
_OPTIONS: Final = (
    *("start", "end", "reverse", "from_node", "consistency", "after", "strict"),
    *("key_deserializer", "value_deserializer"),
)


class Fetched(NamedTuple):
    """Consecutive records of the key, and the positions around them."""

    records: Sequence[Record]
    before: KeyPosition
    after: KeyPosition
    base: KeyPosition  # like `before`, except on the first page, where that has no cursor yet

    def position(self, count: int) -> KeyPosition:
        """Return the position after the first `count` records."""
        if count == len(self.records):
            return self.after
        return self.base.past(self.records[:count]) if count else self.before

    def part(self, first: int, last: int) -> Fetched:
        """Return the records with an index from `first` up to `last`, exclusive."""
        before = self.position(first)
        return Fetched(self.records[first:last], before, self.position(last), before if first else self.base)


class KeySource:
    """Reads pages up to an end, or else follows the key with a stream. One call runs at a time."""

    def __init__(
        self,
        connection: Connection,
        reader: Reader,
        topic: str,
        key: bytes,
        cursor: str | None,
        options: ConsumerOptions,
    ) -> None:
        """Check the caller's arguments. Raises InvalidRequest."""
        self._connection = connection
        self._reader = reader
        self._options = options
        self._start = _checked_start(options)
        self.position = KeyPosition.parse(cursor, reverse=options.reverse)
        self.topic, self.key = topic, key
        self._seen = b""
        checked = self._new_read(1, self.position)
        self.topic, self.key = checked.topic, checked.key
        self.has_begun = self.is_exhausted = False
        self._is_bounded = options.reverse or options.end is not None
        self._last: Record | None = None  # with `end`: the key's newest record at the beginning
        self._left = self._start.from_end  # in reverse, with a `start` of -N
        self._stream: AsyncGenerator[ConsumeRecordsResponse, None] | None = None

    async def fetch(self) -> Fetched:
        """Return the next records, or only a later position. After an error, the position is unchanged."""
        if not self.has_begun:
            fetched, is_caught_up = await self._begin()
        elif self._is_bounded:
            fetched, is_caught_up = await self._page(self.position)
        else:
            fetched, is_caught_up = await self._follow(), False
        self.has_begun, self.position = True, fetched.after
        return self._until_end(fetched, is_caught_up=is_caught_up) if self._is_bounded else fetched

    async def close(self) -> None:
        """End the stream. No fetch() may be running."""
        stream, self._stream = self._stream, None
        if stream is not None:
            await stream.aclose()

    # The start.

    async def _begin(self) -> tuple[Fetched, bool]:
        """Fix the start and the end. Return the first records, and whether the key has no others."""
        if self._options.end is not None and not self._options.reverse:
            self._last = next(iter((await self._read(1, KeyPosition(reverse=True))).records), None)
        if self.position.cursor:
            return await self._page(self.position)
        if self._options.reverse:
            return await self._first_page(None)
        if self._start == LATEST:
            read = await self._read(1, self.position, ConsumeRecordsRequest(from_end=True))
            return Fetched((), read.position, read.position, read.position), read.is_caught_up
        since_ms, is_early = await self._earliest_wanted()
        start = None if since_ms is None else ConsumeRecordsRequest(from_time_ms=since_ms)
        fetched, is_caught_up = await self._first_page(start)
        while (early := _count_while(is_early, fetched.records)) == len(fetched.records) and not is_caught_up:
            fetched, is_caught_up = await self._page(fetched.after)
        return fetched.part(early, len(fetched.records)), is_caught_up

    async def _earliest_wanted(self) -> tuple[int | None, Callable[[Record], bool]]:
        """Return the append time at which to begin, and a test for the records there that precede `start`."""
        if self._start.from_end is None:
            since_ms = self._start.append_time_ms
            return since_ms, lambda record: since_ms is not None and record.append_time_ms < since_ms
        position, left, oldest_ms = KeyPosition(reverse=True), self._start.from_end, 0
        lowest: dict[int, int] = {}  # of the wanted offsets, by partition
        while left:
            read = await self._read(left, position)
            position, left = read.position, read.left
            if left and read.is_caught_up:
                return None, lambda _: False
            for record in read.records:
                lowest[record.partition], oldest_ms = record.offset, record.append_time_ms
        return (
            oldest_ms,
            lambda record: (
                record.append_time_ms <= oldest_ms
                and record.offset < lowest.get(record.partition, record.offset + 1)
            ),
        )

    async def _first_page(self, start: ConsumeRecordsRequest | None) -> tuple[Fetched, bool]:
        """Read one record first, because a position inside a page needs a cursor from before that page."""
        first = await self._read(1, self.position, start)
        rest = None if first.is_caught_up else await self._read(_PAGE_RECORDS, first.position)
        records = first.records if rest is None else first.records + rest.records
        last = rest or first
        return Fetched(records, self.position, last.position, first.position), last.is_caught_up

    # The end.

    def _until_end(self, fetched: Fetched, *, is_caught_up: bool) -> Fetched:
        records = fetched.records
        count = _count_while(self._is_before_end, records)
        if self._options.reverse and self._left is not None:
            count = min(count, self._left)
            self._left -= count
            is_caught_up |= not self._left
        if self._last is not None:  # it is missing if it has been redacted or compacted since
            places = [(each.partition, each.offset) for each in records]
            if (place := (self._last.partition, self._last.offset)) in places:
                count, is_caught_up = places.index(place) + 1, True
        self.is_exhausted = is_caught_up or count < len(records)
        return fetched.part(0, count)

    def _is_before_end(self, record: Record) -> bool:
        if self._options.reverse:
            return self._start.append_time_ms is None or record.append_time_ms >= self._start.append_time_ms
        last = self._last
        if last is None:
            return False
        if record.partition == last.partition:
            return record.offset <= last.offset
        return record.append_time_ms <= last.append_time_ms

    # Requests.

    async def _page(self, position: KeyPosition) -> tuple[Fetched, bool]:
        read = await self._read(_PAGE_RECORDS, position)
        return Fetched(read.records, position, read.position, position), read.is_caught_up

    async def _read(
        self, count: int, position: KeyPosition, start: ConsumeRecordsRequest | None = None
    ) -> KeyRead:
        read = self._new_read(count, position)
        read.start = start
        await self._reader.finish(read)
        self._seen = read.seen
        return read

    def _new_read(self, count: int, position: KeyPosition) -> KeyRead:
        options = self._options
        choice = options.from_node, options.consistency, options.after
        read = KeyRead(self.topic, self.key, count, position, *choice, strict=options.strict)
        if not (options.reverse or options.end is not None):  # it gets the newer records later
            read.is_final = read.needs_current = False
        read.seen = self._seen
        return read

    async def _follow(self) -> Fetched:
        connection = self._connection
        if self._stream is None:
            self._stream = follow_key(
                connection, self._options.from_node, lambda: self._new_read(_PAGE_RECORDS, self.position)
            )
        try:
            response = await anext(self._stream)
        except BaseException:
            self._stream = None  # the error has ended the generator
            raise
        self._seen = response.token
        connection.observe_token(response.token)
        records, after = self.position.advance(records_of(self.topic, response), response.cursor)
        connection.meter.fetched_records(self.topic, len(records))
        return Fetched(records, self.position, after, self.position)


def _count_while(test: Callable[[Record], bool], records: Sequence[Record]) -> int:
    return sum(1 for _ in takewhile(test, records))


def _checked_start(options: ConsumerOptions) -> StartAt:
    """Return the start, if all options make sense for one key. Raises UnknownOption."""
    for option in fields(options):
        if option.name not in _OPTIONS and getattr(options, option.name) != option.default:
            hint = "to resume it later, store its `cursor`" if option.name == "group" else ""
            raise errors.UnknownOption(f"{option.name}: cannot be combined with key", hint=hint)
    start = parse_start(options.start)
    if start.offset is not None or start.from_start is not None:
        expected = (
            "'earliest', 'latest', -N, a datetime or an age, because a key can be in several partitions"
        )
        problem = f"start: with key, expected {expected}; got {shown(options.start)}"
        raise errors.UnknownOption(problem, hint="to resume, pass cursor=")
    if options.end is not None and not (isinstance(options.end, str) and parse_start(options.end) == LATEST):
        raise errors.UnknownOption(f"end: with key, expected None or 'latest', got {shown(options.end)}")
    return start
