"""Scans and merged batches, against an embedded log."""

import datetime as dt
import itertools
import json
import pickle
import random
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import pytest

import quorumlog
from quorumlog.client import AsyncConsumer, ProducerRecord
from quorumlog.client.arrow import ranges
from quorumlog.client.base import errors
from tests.support.seeds import seed_for
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow  # pyarrow imports pandas

NUMBERS = itertools.count()
OWN = ["partition", "offset", "timestamp", "append_time", "key"]
MALFORMED = [
    *(b"", b" ", b"\n", b"null", b"7", b'"text"', b"[{}]", b"{", b"}", b"{}\0{}", b"{}\x0c", b"{}null{}"),
    *(b'{"n":1}{"n":2}', b'{"n":1}\n{"n":2}', b'{"n":1},{"n":2}', b'{"n":', b"1}", b'{"o":{}', b'{"l":[]}}'),
    *(b'{"s":"}', b'{"}', b'{"s":"\xff"}', b'{"s":"\\udc00"}', b'{"s":"a\nb"}', b'{"s":1}', b'{"n":"1"}'),
    *(b'{"n":true}', b'{"n":1.5}', b'{"n":18446744073709551615}', b'{"f":9007199254740993}', b'{"f":1e999}'),
    *(b'{"o":{"l":[-9007199254740993]}}', b'{"o":[]}', b'{"o":{"l":{}}}', b'{"n":01}', b'{"x":tru}'),
    b'{"x":' + b"[" * 20_000 + b"}",
]
GOOD = b'{"n":1,"f":0.5,"s":"2025-01-31","o":{"l":[0.5]}}'


@pytest.fixture(scope="module")
def log(tmp_path_factory):
    with quorumlog.open(tmp_path_factory.mktemp("log")) as opened:
        yield opened


def topic_of(log, *partitions):
    topic = log.create_topic(f"topic-{next(NUMBERS)}", partitions=len(partitions)).name
    with log.producer() as producer:
        for number, values in enumerate(partitions):
            producer.send_records(topic, [ProducerRecord(value, partition=number) for value in values])
    return topic


def fields(log, values, **options):
    table = log.scan(topic_of(log, values), values="json", **options).to_table()
    assert table["offset"].to_pylist() == list(range(len(values)))
    return table.drop_columns(OWN).to_pylist()


def column(scan, name="value"):
    return scan.to_table()[name].to_pylist()


@pytest.fixture(scope="module")
def singles(log):
    topic = topic_of(log, [])
    with log.producer() as producer:
        for number in range(60):
            value = b"%d" % number if number % 7 else None
            producer.send(topic, value, key=b"\xff" if number % 2 else None, timestamp_ms=number * 7 % 60 + 1)
    return topic


@pytest.mark.parametrize("reverse", [False, True])
def test_merged_batches_have_the_same_records_and_append_times(log, singles, reverse):
    options = {"start": 3, "end": 55, "reverse": reverse}
    first, *records = log.consumer(singles, **options)
    with log.consumer(singles, **options) as consumer:
        assert list(consumer.getbatch().records()) == [first]
        merged = list(consumer.batches(merged=True))
    cut = list(log.consumer(singles, **options).batches())[1:]
    assert len(merged) < len(cut) / 4
    assert [record for batch in merged for record in batch.records()] == records
    assert [time for batch in merged for time in batch.append_times_ms] == [
        each.append_time_ms for each in cut
    ]


def test_a_consumer_ends_at_the_clients_end_offsets(log):
    topic = topic_of(log, [b"a"], [], [b"b"])
    assert sorted(each.value for each in log.consumer(topic, end=log.end_offsets(topic))) == [b"a", b"b"]
    with pytest.raises(errors.UnknownOption):
        list(log.consumer(topic, end={0: 1}))
    with pytest.raises(errors.WrongType):
        log.consumer(topic, "other", end={0: 1})


def test_rows_equal_records(log, singles):
    table = log.scan(singles).to_table()
    assert table.column_names == [*OWN, "value"]
    columns = [each.cast("int64") for each in table.columns[:4]] + table.columns[4:]
    rows = list(zip(*(each.to_pylist() for each in columns), strict=True))
    assert rows == [record[1:7] for record in log.consumer(singles, end="latest")]


def test_a_redacted_record_has_no_row(log):
    topic = topic_of(log, [b"a", b"b", b"c"])
    scan = log.scan(topic)
    log.redact(topic, 0, 1)
    assert (column(scan, "offset"), column(scan)) == ([0, 2], [b"a", b"c"])


def test_event_times_need_not_rise(log, singles):
    scan = log.scan(singles, since=10, until=dt.datetime.fromtimestamp(0.02, dt.UTC))
    expected = [each for each in log.consumer(singles, end="latest") if 10 <= each.timestamp_ms < 20]
    assert column(scan, "offset") == [each.offset for each in expected]
    assert column(scan) == [each.value for each in expected]
    assert list(log.scan(singles, since="-1h", values="json")) == []  # no value is a JSON object


def test_a_range_is_fixed_and_can_be_read_again_from_any_thread(log):
    topic = topic_of(log, [b"a", b"b"], [], [b"c"])
    scan = log.scan(topic, values="text")
    ends = log.end_offsets(topic)
    log.add_partitions(topic, 4)
    with log.producer() as producer:
        producer.send(topic, b"d", partition=0)
        producer.send(topic, b"e", partition=3)
    with ThreadPoolExecutor() as pool:
        assert list(pool.map(column, [scan] * 3)) == [["a", "b", "c"]] * 3
    assert column(log.scan(topic, start=ends)) == [b"d", b"e"]
    assert column(log.scan(topic, end=ends, partitions=[0])) == [b"a", b"b"]
    assert column(log.scan(topic, start=-1, end=99)) == [b"d", b"c", b"e"]
    assert column(log.scan(topic, end={(topic, 0): 1}, partitions=[0])) == [b"a"]


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"end": {}}, errors.UnknownOption),
        ({"end": None}, errors.UnknownOption),
        ({"end": {0: 61}}, errors.OffsetOutOfRange),
        ({"start": 61}, errors.OffsetOutOfRange),
        ({"start": {("other", 0): 1}}, errors.UnknownOption),
        ({"start": {1: 0}}, errors.UnknownPartition),
        ({"partitions": [1]}, errors.UnknownPartition),
        ({"since": 2, "until": 1}, errors.UnknownOption),
        ({"values": "csv"}, errors.UnknownOption),
        ({"on_error": "skip"}, errors.UnknownOption),
        ({"headers": "no"}, errors.WrongType),
        ({"values": "json", "schema": {"a": "timestamp[s, Mars]"}}, errors.WrongType),
        ({"values": "json", "schema": {"a": "map<int8>"}}, errors.WrongType),
        ({"infer_rows": 0}, errors.InvalidRequest),
        ({"schema": {"a": "int64"}}, errors.UnknownOption),
        ({"values": "json", "schema": {"a": "month_day_nano_interval"}}, errors.UnknownOption),
        ({"values": "json", "schema": ["a"]}, errors.WrongType),
        ({"values": "json", "schema": {"a": int}}, errors.WrongType),
    ],
)
def test_bad_options_are_refused_at_the_call(log, singles, options, error):
    with pytest.raises(error):
        log.scan(singles, **options)


def test_an_embedded_log_has_no_splits(log, singles):
    with pytest.raises(errors.Unsupported):
        log.scan(singles).splits(2)


def test_a_trimmed_or_recreated_topic_is_an_error(log):
    topic = topic_of(log, [b"a", b"b"])
    scan = log.scan(topic)
    log.trim_topic(topic, 1)
    with pytest.raises(errors.OffsetOutOfRange):
        scan.to_table()
    log.delete_topic(topic)
    log.create_topic(topic)
    with pytest.raises(errors.TopicReplaced):
        scan.to_table()


@pytest.mark.long
def test_batches_are_bounded_and_an_abandoned_read_frees_its_consumer(log):
    scan = log.scan(topic_of(log, [bytes(100_000)] * 120, [b""] * 70_000))
    sizes = [(len(batch), batch.nbytes) for batch in scan]
    assert sum(rows for rows, _ in sizes) == 70_120
    assert all(rows <= 65_536 and size < 4_000_000 for rows, size in sizes)
    consumers = log._client._connection.consumers
    batches = iter(scan)
    next(batches)
    assert consumers
    del batches
    eventually(lambda: not consumers, "the consumer is closed")


@pytest.mark.parametrize("value", MALFORMED, ids=range(len(MALFORMED)))
def test_an_error_names_the_record(log, value):
    topic = topic_of(log, [GOOD], [GOOD, None, value, GOOD])
    with pytest.raises(errors.DeserializationFailed) as caught:
        log.scan(topic, values="json", infer_rows=1).to_table()
    assert caught.value.record[:3] == (topic, 1, 2)
    assert str(pickle.loads(pickle.dumps(caught.value))) == str(caught.value)


@pytest.mark.parametrize("halves", [(b'{"n":', b"1}"), (b'{"o":{}', b"}"), (b'{"x":[{}', b"{}]}")])
def test_a_split_object_does_not_make_up_for_a_double_one(log, halves):
    rows = fields(log, [b'{"n":1}{"n":2}', GOOD, *halves], schema={"n": "int64"}, on_error="null")
    assert [row["n"] for row in rows] == [None, 1, None, None]


def random_value(choose):
    content = {
        "n": choose([None, 0, -(2**63), 2**63 - 1, 2**53 + 1]),
        "f": choose([None, 3, 0.1, -1e-300] * 200 + [2**60, 1e300, float("inf")]),
        "s": choose([None, "", "}\n{", "2025-01-31", "é\0😀"]),
        "o": choose([None, {"l": None}, {"l": []}, {"l": [None, 1, 2.5]}]),
    }
    text = json.dumps(content, indent=choose([None, 1]), ensure_ascii=choose([True, False]))
    return choose([None, text.encode(), text.encode(), f" {text}\r\n".encode()])


@pytest.mark.sample(2)
@pytest.mark.parametrize("is_inferred", [True, False])
def test_each_row_is_what_json_loads_makes_of_its_value(log, is_inferred):
    import pyarrow as pa

    rng = random.Random(seed_for(f"scan-{is_inferred}"))
    schema = None if is_inferred else pa.Table.from_pylist([json.loads(GOOD)]).schema
    for count in [3] * 30 + [300, 3000]:
        values = [GOOD, *(random_value(rng.choice) for _ in range(count))]
        for _ in range(rng.randrange(4)):
            at = rng.randrange(1, len(values))
            values[at:at] = rng.choices(MALFORMED, k=rng.randint(1, 2))
        rows = fields(log, values, schema=schema, infer_rows=1, on_error="null")
        for value, row in zip(values, rows, strict=True):
            assert (row.pop("parse_error") is not None) == (value in MALFORMED), value
            assert row == (dict.fromkeys("nfso") if value in (None, *MALFORMED) else json.loads(value))


@pytest.mark.parametrize(
    ("early", "late"), [(None, "a"), (1, 1.5), (1, 2**64 - 1), ([], [1]), ({"a": 1}, {"a": 1, "b": 2})]
)
def test_a_late_field_or_type_is_an_error_unless_all_rows_are_inferred(log, early, late):
    values = [json.dumps({"x": each}).encode() for each in [early] * 200 + [late]]
    with pytest.raises(errors.DeserializationFailed) as caught:
        fields(log, values, infer_rows=200)
    assert caught.value.record.offset == 200
    assert fields(log, values, infer_rows=None)[-1] == {"x": late}


def test_inference_is_bounded_and_ignores_malformed_values(log):
    deep = b'{"d":' * 200 + b"1" + b"}" * 200
    values = [b"{", deep, b'{"\\ud800":1}', b'{"\\u0000":1}', b'{"a":1}', b'{"a":"x","b":1}']
    rows = fields(log, values, on_error="null")
    assert [row for row in rows if not row["parse_error"]] == [{"a": 1, "parse_error": None}]
    with pytest.raises(errors.InvalidRequest):
        fields(log, [json.dumps(dict.fromkeys(range(1001))).encode()])
    assert fields(log, [None, b"{}"]) == [{}, {}]


def test_fields_named_like_columns_get_a_prefix(log):
    rows = fields(log, [b'{"key":1,"value_key":2,"timestamp":3,"value":4}'])
    assert rows == [{"value_value_key": 1, "value_key": 2, "value_timestamp": 3, "value": 4}]


@pytest.mark.parametrize("neighbour", [b"{}", b"malformed"])
def test_a_schema_selects_and_converts_fields(log, neighbour):
    import pyarrow as pa

    schema = {"at": pa.timestamp("ms", "UTC"), "sum": pa.decimal128(30, 2), "absent": pa.int8()}
    value = b'{"at":"2025-01-31T01:00:00+01:00","sum":18446744073709551616.25,"other":1}'
    row, _ = fields(log, [value, neighbour], schema=schema, on_error="null")
    at = dt.datetime(2025, 1, 31, tzinfo=dt.UTC)
    assert row == {"at": at, "sum": Decimal("18446744073709551616.25"), "absent": None, "parse_error": None}
    unfit = [b'{"at":"soon"}', b'{"sum":0.125}', b'{"sum":"NaN"}', b'{"sum":1e-99999}', b'{"absent":128}']
    for value in unfit:
        assert fields(log, [value, neighbour], schema=schema, on_error="null")[0]["parse_error"], value


def test_text_must_be_utf_8(log):
    topic = topic_of(log, ["é".encode(), None, b"", b"\xc3", b"\xa9"])
    with pytest.raises(errors.DeserializationFailed) as caught:
        log.scan(topic, values="text").to_table()
    assert caught.value.record.offset == 3
    scan = log.scan(topic, values="text", on_error="null")
    assert column(scan) == ["é", None, "", None, None]
    assert list(map(bool, column(scan, "parse_error"))) == [False, False, False, True, True]


@pytest.mark.parametrize("neighbour", [b"{}", b"malformed"])
@pytest.mark.parametrize("zone", [None, "America/New_York"])
def test_a_time_has_a_zone_only_if_its_column_has_one(log, neighbour, zone):
    import pyarrow as pa

    schema = {"o": pa.struct({"at": pa.list_(pa.timestamp("us", zone))})}
    for suffix in ("", "-04:00"):
        text = f"2024-11-02T01:30:00{suffix}"
        value = json.dumps({"o": {"at": [text]}}).encode()
        row, _ = fields(log, [value, neighbour], schema=schema, on_error="null")
        if bool(suffix) == bool(zone):
            assert row["o"] == {"at": [dt.datetime.fromisoformat(text)]}
        else:
            assert row["parse_error"]


def test_no_field_differs_from_a_column_of_the_record_only_by_case(log):
    rows = fields(log, [b'{"Offset":9,"value_offset":1}'])
    assert rows == [{"value_value_Offset": 9, "value_offset": 1}]


def test_text_takes_any_json_value_with_all_its_digits(log):
    texts = ["7", "1.50", "1e999", "true", '[1.0,"é",null]', '{"a":{}}', str(2**70)]
    values = [f'{{"x":{each},"o":{{"x":{each}}}}}'.encode() for each in [*texts, '"-"', "null"]]
    rows = fields(log, values, schema={"x": "text", "o": "struct<x: text>"})
    assert rows == [{"x": each, "o": {"x": each}} for each in [*texts, "-", None]]


def test_null_field_loses_only_what_is_bad(log):
    values = [GOOD, b'{"n":"-","s":"a","o":{"l":[1,"x"]},"new":1}', b"{"]
    _, partly, malformed = fields(log, values, infer_rows=1, on_error="null_field")
    problems = partly.pop("parse_error")
    assert all(name in problems for name in ("value.n", "value.o.l[]", "'new'"))
    assert partly == {"n": None, "f": None, "s": "a", "o": {"l": [1, None]}}
    assert [name for name, each in malformed.items() if each] == ["parse_error"]


@pytest.mark.parametrize(
    "mixed", [("-", 1), (True, 1), ({"a": 1}, [1]), (2**53 + 1, 0.5), (-1, 2**63), (1, 2**70)], ids=str
)
def test_null_field_infers_text_for_mixed_types(log, mixed):
    for early, late in mixed, mixed[::-1]:
        given = [early] * 300 + [late]
        texts = [each if each == "-" else json.dumps(each, separators=",:") for each in given]
        rows = fields(
            log, [json.dumps({"id": 1, "x": each}).encode() for each in given], on_error="null_field"
        )
        assert rows == [{"id": 1, "x": each, "parse_error": None} for each in texts]
        (row,) = fields(log, [json.dumps({"x": given[-2:]}).encode()], on_error="null_field")
        assert row == {"x": texts[-2:], "parse_error": None}


@pytest.mark.sample(2)
@pytest.mark.parametrize("options", [{"infer_rows": 1}, {"schema": {"n": "int8", "s": "string"}}], ids=str)
def test_all_advice_works_when_followed(log, options):
    values = [*MALFORMED, b'{"new":1}', b'{"new":1,"n":"-"}', b'{"\\u0000":1}']
    topic = topic_of(log, [each for value in values for each in (GOOD, value)])
    advised = set()
    for start in range(0, 2 * len(values), 2):
        given = {"start": start, "end": start + 2, "values": "json", **options}
        try:
            log.scan(topic, **given).to_table()
            continue
        except errors.DeserializationFailed as error:
            metadata = error.metadata
        changes = {
            "infer": {"infer_rows": None},
            "text": {"schema": {metadata.get("field"): "text"}},
            "null_field": {"on_error": "null_field"},
            "null": {"on_error": "null"},
            "bytes": {"values": "bytes"},
        }
        for fix in metadata["fixes"].split(","):
            assert len(log.scan(topic, **given | changes[fix]).to_table()) == 2
            advised.add(fix)
    assert advised == set(changes) - ({"infer", "bytes"} if "schema" in options else set())


@pytest.mark.parametrize("bad", [b'[1,"x"]', b"9" * 30])
def test_a_value_that_inference_skipped_blames_its_bad_field(log, bad):
    values = [b'{"good":1,"bad":%s}' % bad]
    with pytest.raises(errors.DeserializationFailed, match=r"value\.bad") as caught:
        fields(log, values)
    assert caught.value.metadata["field"] == "bad"
    assert "value.bad" in fields(log, values, on_error="null")[0]["parse_error"]


def test_a_field_that_never_occurs_gets_one_warning(log, caplog):
    topic = topic_of(log, [b'{"a":1,"o":{"b":[]}}'], [b'{"late":1}'])
    schema = {"a": "int8", "late": "int8", "typo": "int8", "o": "struct<b: list<int8>, c: int8>"}
    for end in 0, "latest":
        log.scan(topic, values="json", schema=schema, end=end).to_table()
    assert [each.args[1] for each in caplog.records if each.name == "quorumlog.client"] == ["typo", "o.c"]


def test_a_schema_names_fields_and_not_their_prefixed_columns(log):
    schema = {"value_timestamp": "int64"}
    with pytest.raises(errors.UnknownOption, match="'timestamp'"):
        fields(log, [b'{"timestamp":1}'], schema=schema)
    (row,) = fields(log, [b'{"timestamp":1}'], schema={**schema, "timestamp": "int64"})
    assert row == {"value_timestamp": None, "value_value_timestamp": 1}
    rows = fields(log, [b'{"timestamp":1}'] * 5000 + [b'{"value_timestamp":2}'], schema=schema)
    assert rows[-2:] == [{"value_timestamp": None}, {"value_timestamp": 2}]


def test_a_dictionary_with_too_many_values_is_refused_by_name(log):
    with pytest.raises(errors.InvalidRequest, match=r"schema\.x"):
        fields(log, [b'{"x":"%d"}' % each for each in range(200)], schema={"x": "dictionary<string, int8>"})


def test_headers_and_tombstones_have_columns_on_request(log):
    topic = topic_of(log, [])
    with log.producer() as producer:
        producer.send(topic, b"{}", headers={"old": b""}, timestamp_ms=1)
        producer.send(topic, b'{"headers":1,"tombstone":2}')
        producer.send(topic, None, key=b"k", headers=[("a", b"\xff"), ("a", b"")])
    assert log.scan(topic, values="json").schema.names == [*OWN, "headers", "tombstone"]
    table = log.scan(topic, values="json", since=2, headers=True, tombstones=True).to_table()
    assert table.drop_columns(OWN).to_pydict() == {
        "headers": [[], [{"key": "a", "value": b"\xff"}, {"key": "a", "value": b""}]],
        "tombstone": [False, True],
        "value_headers": [1, None],
        "value_tombstone": [2, None],
    }


@pytest.mark.parametrize("sizes", [[10] * 30, [10, 10, 100_000, 10, 100_000, 10]], ids=["alike", "skewed"])
def test_partitions_that_are_fetched_together_come_one_after_another(log, monkeypatch, sizes):
    """The skewed ones are too large to be held, so they are fetched again."""
    monkeypatch.setattr(ranges, "_HELD_BYTES", 200_000)
    started = []
    start_at = AsyncConsumer._start_at
    monkeypatch.setattr(AsyncConsumer, "_start_at", lambda *given: started.append(given) or start_at(*given))
    values = [[bytes([number, offset]) * size for offset in range(5)] for number, size in enumerate(sizes)]
    table = log.scan(topic_of(log, *values)).to_table()
    assert table["value"].to_pylist() == [value for own in values for value in own]
    assert table["partition"].to_pylist() == [number for number, own in enumerate(values) for _ in own]
    assert (len(started) == 1) == (max(sizes) == 10)
