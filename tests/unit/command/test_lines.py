"""Splitting bytes into lines and values into batches: nothing is lost, whatever the size of the chunks."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumlog.client.base.errors import RecordTooLarge
from quorumlog.client.producer.batch import contents_of, split_values
from quorumlog.command.produce.lines import LineSplitter, SkippedLine


@given(st.binary(max_size=200).map(lambda text: text.replace(b"\x00", b"\n")), st.data())
def test_lines_do_not_depend_on_where_the_stream_is_cut(text: bytes, data: st.DataObject) -> None:
    splitter = LineSplitter(1000)
    lines: list[bytes] = []
    rest = text
    while rest:
        size = data.draw(st.integers(1, len(rest)))
        lines += splitter.feed(rest[:size])
        rest = rest[size:]
    lines += splitter.finish()
    expected = text.split(b"\n")
    assert lines == (expected if expected[-1] else expected[:-1])
    assert splitter.skipped == []


@given(
    st.lists(st.sampled_from([b"a", b"b", b"ab", b"aab"]), max_size=12),
    st.sampled_from([b"ab", b"aab", b"\x00"]),
    st.data(),
)
def test_a_delimiter_may_be_cut_anywhere(parts: list[bytes], delimiter: bytes, data: st.DataObject) -> None:
    text = b"".join(parts)
    splitter = LineSplitter(1000, delimiter)
    lines: list[bytes] = []
    rest = text
    while rest:
        size = data.draw(st.integers(1, len(rest)))
        lines += splitter.feed(rest[:size])
        rest = rest[size:]
    lines += splitter.finish()
    expected = text.split(delimiter)
    assert lines == (expected if expected[-1] else expected[:-1])


def test_without_a_delimiter_everything_is_one_line() -> None:
    splitter = LineSplitter(10, None)
    assert [*splitter.feed(b"a\nb"), *splitter.feed(b"\nc\n"), *splitter.finish()] == [b"a\nb\nc\n"]
    assert splitter.take([b"x" * 11, b"", b"y"]) == [b"", b"y"]
    assert splitter.skipped == [SkippedLine(2, 11)]


def test_empty_lines_and_bytes_that_are_not_text_are_lines() -> None:
    splitter = LineSplitter(10)
    assert splitter.feed(b"\n\xff\xfe\r\n\n") == [b"", b"\xff\xfe\r", b""]
    assert splitter.finish() == []


def test_lines_that_are_too_long_are_reported_with_their_number_and_not_kept() -> None:
    splitter = LineSplitter(3)
    assert splitter.feed(b"abc\nabcd\nab") == [b"abc"]
    for _ in range(100):
        assert splitter.feed(b"x" * 100) == []
        assert len(splitter._pending) <= 3
    assert splitter.feed(b"\nlast") == []
    assert splitter.finish() == []
    assert splitter.skipped == [SkippedLine(2, 4), SkippedLine(3, 10_002), SkippedLine(4, 4)]


@given(st.lists(st.binary(max_size=30), max_size=60), st.integers(1, 100))
def test_values_are_split_into_bounded_batches_in_order(values: list[bytes], limit: int) -> None:
    pieces = list(split_values(values, limit, 1000))
    assert [value for piece, _ in pieces for value in piece] == values
    for piece, size in pieces:
        assert size == sum(map(len, piece))
        assert size <= limit or len(piece) == 1


def test_an_invalid_value_is_refused_before_any_is_accepted() -> None:
    with pytest.raises(RecordTooLarge, match="at most 3 bytes, got 4"):
        next(split_values([b"abc", b"abcd"], 10, 3))
    with pytest.raises(TypeError, match="got str"):
        contents_of([b"abc", "abc"])
    assert contents_of(bytes([number]) for number in (1, 2)) == [b"\1", b"\2"], "an iterator is read once"
