"""Templates of records: printed records can be read again, and errors name the mistake."""

from __future__ import annotations

import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumlog.client.base.records import Record
from quorumlog.client.producer.outgoing import ProducerRecord
from quorumlog.command.consume.printer import HEADER_LETTERS, LETTERS, RecordFormat
from quorumlog.command.produce.line_formats import InputFormat
from quorumlog.command.shell.templates import Field, Part, parse_template, template_text

RECORD = Record(
    "orders", 2, 17, 1_700_000_000_000, 1_700_000_000_005, b"k", b"value", (("a", b"1"), ("b", b"2"))
)
NULLS = RECORD._replace(key=None, value=None, headers=())


@pytest.mark.parametrize(
    ("template", "expected"),
    [
        ("%v", b"value"),
        (r"%t %p %o %k %v\n", b"orders 2 17 k value\n"),
        ("%t/%p@%o", b"orders/2@17"),
        (r"%T\t%s", b"1700000000000\tvalue"),
        ("%K %V %S", b"1 5 5"),
        ("%h", b"a=1,b=2"),
        ("%H%h{ [%k:%v %K]}!", b"2 [a:1 1] [b:2 1]!"),
        (r"%h{\{%k\}}", b"{a}{b}"),
        (r"100%% \x00\0\\%v\r\n", b"100% \0\0\\value\r\n"),
        ("\N{EURO SIGN}%v", "\N{EURO SIGN}value".encode()),
        (r"{%v}", b"{value}"),
    ],
)
def test_formatted_records(template: str, expected: bytes) -> None:
    assert RecordFormat(template).render(RECORD) == expected


def test_times_are_readable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "UTC-1")
    time.tzset()
    try:
        assert RecordFormat("%d").render(RECORD) == b"2023-11-14T23:13:20.000+01:00"
        assert RecordFormat("%d{%H:%M %%} %o").render(RECORD) == b"23:13 % 17"
        beyond = RECORD._replace(timestamp_ms=1 << 61)
        assert RecordFormat("%d{%Y}").render(beyond) == b"9999"
    finally:
        monkeypatch.undo()
        time.tzset()


def test_nulls_are_empty_and_have_length_minus_one() -> None:
    assert RecordFormat("[%k|%v|%K|%V|%h|%H]").render(NULLS) == b"[||-1|-1||0]"


@pytest.mark.parametrize(
    ("template", "message"),
    [
        ("%x", "unknown placeholder %x; valid placeholders: %t topic, %p partition, "),
        ("%v %", "the template ends with a lone %"),
        (r"\q", r"unknown escape \\q; valid escapes: "),
        (r"\x1", r"unknown escape \\x"),
        ("%v\\", r"unknown escape \\; valid escapes: "),
        ("%h{%v", "a closing brace is missing"),
        ("%d{%H", "a closing brace is missing"),
        ("%h{%t}", "unknown placeholder %t; valid placeholders: %k name"),
    ],
)
def test_invalid_templates_are_refused(template: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        RecordFormat(template)


def _joined(parts: list[Part]) -> tuple[Part, ...]:
    """Join adjacent bytes and drop empty ones, as parsing does."""
    joined: list[Part] = []
    for part in parts:
        if part == b"":
            continue
        if joined and isinstance(part, bytes) and isinstance(joined[-1], bytes):
            joined[-1] += part
        else:
            joined.append(part)
    return tuple(joined)


def _parts(letters: st.SearchStrategy[Field]) -> st.SearchStrategy[tuple[Part, ...]]:
    return st.lists(st.binary(max_size=4) | letters, max_size=6).map(_joined)


plain = st.sampled_from([Field(letter) for letter in LETTERS if letter != "h"])
headers = _parts(st.sampled_from([Field(letter) for letter in HEADER_LETTERS])).map(
    lambda parts: Field("h", parts)
)


def _no_brace_after_h(parts: tuple[Part, ...]) -> bool:
    return Field("h") not in parts


@given(_parts(plain | headers | st.just(Field("h"))))
def test_formatting_and_parsing_a_template_returns_it(parts: tuple[Part, ...]) -> None:
    assert parse_template(template_text(parts), LETTERS, HEADER_LETTERS) == parts


@given(st.text(max_size=30))
def test_any_text_is_a_template_or_refused(text: str) -> None:
    try:
        template = RecordFormat(text)
    except ValueError:
        return
    assert isinstance(template.render(RECORD), bytes)


fields = st.binary(max_size=20).map(lambda content: content.replace(b"|", b"").replace(b"\n", b""))
names = st.text(st.characters(categories=["L", "N"]), min_size=1, max_size=5)
values = fields.map(lambda content: content.replace(b",", b""))


@given(
    st.permutations("kvpTh"),
    st.builds(
        Record,
        topic=st.just("t"),
        partition=st.integers(0, 100),
        offset=st.just(0),
        timestamp_ms=st.integers(0, 1 << 48),
        append_time_ms=st.just(0),
        key=fields,
        value=fields,
        headers=st.lists(st.tuples(names, values), max_size=3).map(tuple),
    ),
    st.sampled_from(["|", "||", r"\x7c\x01"]),
)
def test_produce_reads_the_output_of_consume(letters: list[str], record: Record, separator: str) -> None:
    template = "<" + separator.join(f"%{letter}" for letter in letters) + r">\n"
    line = RecordFormat(template).render(record)
    assert InputFormat(template).parse(line.removesuffix(b"\n")) == ProducerRecord(
        record.value, record.key, record.headers, record.partition, record.timestamp_ms
    )


def test_only_the_last_field_may_have_the_separator() -> None:
    pair = InputFormat(r"%k=%v\n")
    assert pair.parse(b"a=b=c") == ProducerRecord(b"b=c", b"a", ())
    assert pair.parse(b"=") == ProducerRecord(b"", b"", ())
    assert InputFormat("%k:%v;%T").parse(b"a:b:c;1") == ProducerRecord(b"b:c", b"a", (), None, 1)


@pytest.mark.parametrize(
    ("template", "line", "message"),
    [
        ("%k=%v", b"none", "does not match '%k=%v'"),
        ("<%v>", b"<", "does not match"),
        ("aa%vaa", b"aaa", "does not match"),
        ("%p %v", b"x y", "%p: expected a whole number, got 'x'"),
        ("%T %v", b"-1 y", "%T: expected a whole number"),
        ("%h %v", b"a y", "%h: expected name=value"),
        ("%h %v", b"\xff=1 y", "%h: expected name=value"),
    ],
)
def test_a_line_that_does_not_match_is_refused(template: str, line: bytes, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        InputFormat(template).parse(line)


@pytest.mark.parametrize(
    ("template", "message"),
    [
        ("%k%v", "%k%v: put a separator between the two placeholders"),
        ("%v %s", "has %v twice"),
        ("plain", "has no field"),
        ("", "has no field"),
        (r"%k\n%v", "is allowed only at the end"),
        ("%o", "unknown placeholder %o; valid placeholders: %k key, "),
        ("%h{%k}", "does not match"),
    ],
)
def test_an_ambiguous_or_invalid_input_template_is_refused(template: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        InputFormat(template).parse(b"")
