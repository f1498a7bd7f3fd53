"""Tables go into a topic through send_frame(), and nowhere else. The times of pandas are datetimes."""

import asyncio
import datetime as dt
import json
import random
import struct
import time
import uuid
from decimal import Decimal
from importlib import import_module
from math import inf, isfinite, nan

import pytest

import quorumlog
from quorumlog.client import AsyncClient, JsonSerializer, StringSerializer
from quorumlog.client.base import errors
from quorumlog.client.base.arguments import delay_ms_of, duration_ms, timestamp_ms
from quorumlog.client.consumer.starts import parse_moment, parse_start
from quorumlog.proto.partitioning import partition_of_key
from tests.support.embedded.logs import open_log, path, values
from tests.support.extras import uninstall
from tests.support.node.fixtures import client, node, start_node
from tests.support.seeds import seed_for
from tests.support.waiting import until
from tools.lint import problems

__all__ = ["client", "node", "open_log", "path", "start_node"]

pytestmark = pytest.mark.slow  # the imports are


@pytest.fixture
def pa():
    return import_module("pyarrow")


@pytest.fixture
def pd():
    return import_module("pandas")


@pytest.fixture
async def log(open_log, path):
    async with open_log(path) as log:
        await log.create_topic("t", 5)
        yield log


@pytest.fixture
def stored(path):
    """Return a function that sends a frame, and returns its records."""

    def send(frame, **columns):
        batches = producer.send_frame("t", frame, **columns)
        with log.consumer("t", start=batches[0].offset, end="latest") as consumer:
            return list(consumer)

    with quorumlog.open(path) as log, log.producer() as producer:
        log.create_topic("t")
        yield send


@pytest.fixture(params=["EST5EDT,M3.2.0,M11.1.0", "<+1030>-10:30<+11>-11,M11.1.0,M3.2.0"])
def zone(request):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", request.param)
        time.tzset()
        yield
    time.tzset()


async def records_of(log):
    async with log.consumer("t", end="latest") as consumer:
        return [record async for record in consumer]


def id_of(record):
    return json.loads(record.value)["id"]


async def test_only_send_frame_takes_a_table(log, pa, pd):
    columns = {"price": [2.0, None], "name": ["x", None]}
    table = pa.table(columns)
    frames = [table, table.to_batches()[0], table.to_reader(), pd.DataFrame(columns)]
    async with log.producer(value_serializer=JsonSerializer()) as producer:
        for frame in frames:
            for call in "send_many", "submit_many", "send_records", "submit_records":
                with pytest.raises(errors.WrongType, match="send_frame"):
                    await getattr(producer, call)("t", frame)
        for frame in frames:
            await producer.send_frame("t", frame, key="name")
        assert await producer.send_frame("t", table.slice(0, 0)) == []
        rows = [b'{"price":2.0,"name":"x"}', b'{"price":null,"name":null}']
        assert sorted(await values(log, "t")) == sorted(rows * len(frames))
        series = pd.Series(["a", "b"], index=["columns", "schema"])
        for column in series, series.to_numpy():
            assert (await producer.send_many("t", column))[0].count == 2


def test_values_are_exact_json(stored, pa):
    dice = random.Random(seed_for("floats"))
    floats = [2.0, -0.0, 1e15, 1e22, 5e-324, *filter(isfinite, struct.unpack("500d", dice.randbytes(4000)))]
    texts = ["", "Köln 😀", '\\"\\n', *map(chr, range(128))]
    lists = [[1, 2], None, [None, 3]]
    same = [
        (floats, pa.float64()),
        ([0.5], pa.float32()),
        ([2**64 - 1], pa.uint64()),
        ([True, False], pa.bool_()),
        ([None], pa.null()),
        ([None], pa.string()),
        ([[], []], pa.list_(pa.string())),
        ([{}], pa.struct([])),
        ([{"a": [{"b": "\n"}, None]}, {"a": None}, {"a": []}], None),
        (["a", "a", "b"], pa.run_end_encoded(pa.int32(), pa.string())),
        *((texts, kind) for kind in (pa.string(), pa.string_view(), pa.dictionary(pa.int32(), pa.string()))),
        *(
            (lists, kind)
            for kind in (pa.large_list(pa.int8()), pa.list_(pa.int8(), 2), pa.list_view(pa.int8()))
        ),
    ]
    converted = [
        ([-1], pa.timestamp("ns"), ["1969-12-31T23:59:59.999999999"]),
        ([1], pa.timestamp("s", "Asia/Tokyo"), ["1970-01-01T00:00:01Z"]),
        ([1], pa.date32(), ["1970-01-02"]),
        ([1], pa.time32("ms"), ["00:00:00.001"]),
        ([-1], pa.duration("ns"), ["-PT0.000000001S"]),
        ([[(1, "a")]], pa.map_(pa.int8(), pa.string()), [[{"key": 1, "value": "a"}]]),
    ]
    for given, kind, expected in converted + [(given, kind, given) for given, kind in same]:
        for tail in [], [None]:
            table = pa.table({'"': pa.array(given[:1] + given + tail, kind)}).slice(1)
            assert repr([json.loads(each.value)['"'] for each in stored(table)]) == repr(expected + tail)
    decimals = [Decimal("12345678901234567890.0123456789"), Decimal(0), Decimal("-1e-10")]
    records = stored(pa.table({"a": decimals}))
    assert [json.loads(each.value, parse_float=Decimal)["a"] for each in records] == decimals


def test_nan_is_refused_unless_it_means_null(path, pa, pd):
    floats = pa.array([1.5, nan])
    frames = [pa.table({"x": each}) for each in (floats, floats.dictionary_encode(), [[1.5], [nan]])]
    with quorumlog.open(path) as log:
        log.create_topic("t")
        with log.producer() as producer:
            for frame in frames:
                with pytest.raises(errors.InvalidRequest, match=r"column 'x'.*nan_as_null=True"):
                    producer.send_frame("t", frame)
            producer.send_frame("t", pd.DataFrame({"x": [1.5, nan]}))
        with log.producer(value_serializer=JsonSerializer(nan_as_null=True)) as producer:
            producer.send_frame("t", frames[0])
        with log.consumer("t", end="latest") as consumer:
            assert [json.loads(each.value)["x"] for each in consumer] == [1.5, None] * 2


def test_a_named_index_is_a_column(stored, pd):
    frame = pd.DataFrame({"id": [5, 6, 7, 8], "name": list("abcd")})
    for each in frame, frame.iloc[[0, 1, 3]], frame.set_index("id"), frame.set_index(["id", "name"]):
        last = stored(each, key="id")[-1]
        assert (last.key, json.loads(last.value)) == (b"8", {"id": 8, "name": "d"})


def test_a_library_that_exports_through_pandas_keeps_its_index(stored, pd):
    class Wrapper:
        index = None

        def __arrow_c_stream__(self, requested_schema=None):
            return frame.__arrow_c_stream__()

    for index in pd.RangeIndex(7, 8, name="id"), pd.Index([7], name="id"):
        frame = pd.DataFrame({"a": [1]}, index)
        assert stored(Wrapper())[0].value == b'{"a":1,"id":7}'


def test_uuids_are_text_and_binary_is_base64_on_request(stored, pa, pd):
    seven = uuid.UUID(int=7)
    for frame in pd.DataFrame({"k": [seven]}), pa.table({"k": pa.array([seven.bytes], pa.uuid())}):
        (record,) = stored(frame, key="k")
        assert record.key.decode() == json.loads(record.value)["k"] == str(seven)
    (record,) = stored(pa.table({"k": [b"\xff"]}), key="k", binary="base64")
    assert (record.key, record.value) == (b"\xff", b'{"k":"/w=="}')
    assert [each.key for each in stored(pd.DataFrame({"k": ["a", b"b"]}), key="k")] == [b"a", b"b"]


def test_the_earliest_time_of_pandas_does_not_wrap_around(stored, pa):
    (record,) = stored(pa.table({"at": pa.array([1 - 2**63], pa.timestamp("ns", "UTC"))}), timestamp="at")
    assert record.timestamp_ms == round((1 - 2**63) / 1e6)


def test_a_map_may_have_a_field_that_is_always_null(stored, pa):
    kind = pa.map_(pa.string(), pa.struct({"note": pa.null()}))
    frame = pa.table({"m": pa.array([[("a", {})] * 2] * 10, kind)})[9:]
    assert json.loads(stored(frame)[0].value) == {"m": [{"key": "a", "value": {"note": None}}] * 2}


@pytest.mark.parametrize("layout", ["plain", "view", "dictionary", "list", "struct"])
def test_a_string_that_is_not_utf_8_is_refused(stored, pa, layout):
    halves = pa.array(["é".encode(), b"\xc3", b"\xa9"]).view(pa.string())  # valid only if they are joined
    column = {
        "plain": halves,
        "view": halves.cast(pa.string_view()),
        "dictionary": halves.dictionary_encode(),
        "list": pa.ListArray.from_arrays([0, 1, 2, 3], halves),
        "struct": pa.StructArray.from_arrays([halves], ["name"]),
    }[layout]
    frame = pa.table({"legacy": column})
    with pytest.raises(errors.InvalidRequest, match="'legacy"):
        stored(frame)
    (record,) = stored(frame[:1])
    assert "é" in record.value.decode()


def test_an_index_that_repeats_a_column_is_stored_once(stored, pd):
    frame = pd.DataFrame({"id": [5, 6, 7, 8], "name": list("abcd")})
    for table in frame, frame.iloc[[0, 1, 3]], frame.astype({"id": "int32"}):
        for index in "id", "name", ["id", "name"]:
            last = stored(table.set_index(index, drop=False))[-1]
            assert json.loads(last.value) == {"id": 8, "name": "d"}


async def test_a_bad_frame_is_refused_before_anything_is_sent(log, pa, pd, monkeypatch):
    good = pa.table({"a": [1.5]})
    cases = [
        ([{"a": 1}], {}, errors.WrongType, "frame"),
        (pd.Series([1]), {}, errors.WrongType, "frame"),
        (pd.DataFrame({"a": [1, "x"]}), {}, errors.WrongType, "frame"),
        (pd.DataFrame({"a": [1]}, index=["x"]), {}, errors.InvalidRequest, "index"),
        (pd.DataFrame({"a": [1]}).rename_axis("a"), {}, errors.InvalidRequest, "'a'"),
        (pd.DataFrame({"a": [1]}, index=["x"]).rename_axis("a"), {}, errors.InvalidRequest, "'a'"),
        (pa.table([[1], [2]], names=["a", "a"]), {}, errors.InvalidRequest, "'a'"),
        (pa.table({"a": [{"b": b"x"}]}), {}, errors.WrongType, "'a.b'"),
        (pa.table({"a": [0.0] * 1000 + [inf]}), {}, errors.InvalidRequest, "'a'"),
        (pa.table({"a": [[-inf]]}), {}, errors.InvalidRequest, "'a'"),
        (pa.table({"a": pa.array([2**50], pa.timestamp("s"))}), {}, errors.InvalidRequest, "'a'"),
        (pa.table({"a": [0] * 1000 + [None]}), {"timestamp": "a"}, errors.InvalidRequest, "'a'"),
        (pa.table({"a": [2**62]}), {"timestamp": "a"}, errors.InvalidRequest, "'a'"),
        (pa.table({"a": ["", "x" * 100]}), {}, errors.RecordTooLarge, "row 1"),
        (pa.table({"a": [time.time_ns()]}), {"timestamp": "a"}, errors.InvalidRequest, "'a'"),
        (pa.table({"a": pa.array([86_400], pa.time32("s"))}), {}, errors.InvalidRequest, "'a'"),
        (pa.table({"a": pa.array([1]).view(pa.date64())}), {}, errors.InvalidRequest, "'a'"),
        (pa.table({"a": [[]] * 1000 + [[pa.MonthDayNano([1, 1, 1])]]}), {}, errors.WrongType, "'a'"),
        (pd.DataFrame({"a": [1.5] * 1000 + [True]}), {}, errors.WrongType, "'a'"),
        (pd.DataFrame({"a": pd.Categorical([2.5, True])}), {}, errors.WrongType, "'a'"),
        (pd.DataFrame({"a": [2.5, True], "b": 1}).set_index("a"), {}, errors.WrongType, "'a'"),
        (pd.DataFrame({"a": [1j]}), {}, errors.WrongType, "'a'"),
        (pd.DataFrame({"a": ["x", b"y"]}), {"binary": "base64"}, errors.WrongType, "'a'"),
        (pd.DataFrame([[1, 2]], columns=["a", "a"]), {}, errors.WrongType, "'a'"),
        (pa.table({"a": [dt.datetime.min]}), {"timestamp": "a"}, errors.InvalidRequest, "'a'"),
        (good, {"binary": "hex"}, errors.UnknownOption, "binary"),
        (good, {"key": "b"}, errors.InvalidRequest, "key"),
        (good, {"key": "a"}, errors.WrongType, "key"),
        (good, {"timestamp": "a"}, errors.WrongType, "timestamp"),
    ]
    async with log.producer(buffer_memory=10_000, max_record_size=100) as producer:
        for frame, columns, kind, named in cases:
            with pytest.raises(kind, match=named):
                await producer.send_frame("t", frame, **columns)
        uninstall(monkeypatch, "pyarrow")
        with pytest.raises(errors.MissingExtra, match=r"quorumlog\[arrow\]"):
            await producer.send_frame("t", good)
    for serializer in StringSerializer(), JsonSerializer(default=str):
        async with log.producer(value_serializer=serializer) as producer:
            with pytest.raises(errors.UnknownOption):
                await producer.send_frame("t", good)
    assert await values(log, "t") == []


async def test_keys_keep_their_partitions_and_their_order(log, pa):
    dice = random.Random(seed_for("keys"))
    keys = [None, *map(dice.randbytes, range(99))] * 20 + [None, bytes(600)]
    accepted = []
    async with log.producer(buffer_memory=100_000, max_batch_size=2_000) as producer:
        frame = pa.table({"id": range(len(keys)), "k": keys})
        batches = await producer.send_frame("t", frame, key="k", timestamp="id", accepted=accepted)
    records = await records_of(log)
    assert len(records) == len(keys) == sum(each.count for each in batches)
    assert max(each.count for each in batches) < 2_000 / 64
    for record in records:
        row = id_of(record)
        assert (record.key, record.timestamp_ms) == (keys[row], row)
        assert accepted[row].result()[1:3] == (record.partition, record.offset)
        assert record.key is None or record.partition == partition_of_key(record.key, 5)
    assert len({each.partition for each in records if each.key is None}) == 5
    for partition in range(5):
        rows = [id_of(each) for each in records if each.partition == partition]
        assert rows == sorted(rows)


async def test_the_key_serializer_and_the_partitioner_apply(log, pa):
    options = {"key_serializer": lambda key: bytes([key]), "partitioner": lambda key, _: key[0] if key else 4}
    async with log.producer(**options) as producer:
        await producer.send_frame("t", pa.table({"id": [3, None, 1]}), key="id")
    assert {each.key: each.partition for each in await records_of(log)} == {b"\3": 3, None: 4, b"\1": 1}


async def test_rows_follow_their_keys_to_added_partitions(node, client, pa):
    await client.create_topic("t", 2)
    frame = pa.table({"id": range(1000), "k": list(range(20)) * 50})
    async with AsyncClient(node.address) as other, other.producer(buffer_memory=40_000) as producer:
        await producer.send("t", b"learns the count")
        await client.add_partitions("t", 5)
        batches = await producer.send_frame("t", frame, key="k")
    records = [each for each in await records_of(client) if each.key]
    places = [(each.partition, each.offset + at) for each in batches for at in range(each.count)]
    assert sorted(places) == sorted((each.partition, each.offset) for each in records)
    assert all(each.partition == partition_of_key(each.key, 5) for each in records)
    for key in range(20):
        assert [id_of(each) for each in records if int(each.key) == key] == list(range(key, 1000, 20))


async def test_an_error_in_a_stream_counts_the_stored_rows(log, pa):
    frame = pa.table({"a": pa.chunked_array([[1.0, 2.0], [inf], [3.0]])})
    async with log.producer() as producer:
        with pytest.raises(errors.InvalidRequest) as raised:
            await producer.send_frame("t", frame)
        assert raised.value.metadata == {"rows_stored": "2", "rows_sent": "2"}
        assert len(await values(log, "t")) == 2


async def test_a_failed_delivery_stops_the_call_and_is_reported_once(node, client, pa):
    await client.create_topic("t", 3)
    accepted = []
    frame = pa.table({"id": range(100_000)})
    async with AsyncClient(node.address) as other, other.producer(buffer_memory=6_400) as producer:
        task = asyncio.create_task(producer.send_frame("t", frame, key="id", accepted=accepted))
        await until(lambda: accepted and accepted[0].done)
        await client.delete_topic("t")
        with pytest.raises(errors.UnknownTopic) as raised:
            await task
    stored = int(raised.value.metadata["rows_stored"])
    assert stored < int(raised.value.metadata["rows_sent"]) == len(accepted) < len(frame)
    assert all(each.result() for each in accepted[:stored])
    assert all(each.done for each in accepted)


async def test_a_cancelled_call_has_sent_exactly_the_accepted_rows(client, pa):
    await client.create_topic("t", 3)
    accepted = []
    frame = pa.table({"id": range(100_000)})
    async with client.producer(buffer_memory=6_400) as producer:
        task = asyncio.create_task(producer.send_frame("t", frame, key="id", accepted=accepted))
        await until(lambda: len(accepted) > 300)
        assert producer.pending <= 150
        task.cancel()
        await asyncio.wait([task])
    assert sorted(map(id_of, await records_of(client))) == list(range(len(accepted)))


def test_a_timestamp_column_means_what_its_datetimes_mean(zone, stored, pa):
    days = map(dt.datetime.fromisoformat, ("1969-07-20", "2024-03-10", "2024-11-03"))
    times = [day + step * dt.timedelta(minutes=10, microseconds=250) for day in days for step in range(24)]
    for kind in pa.timestamp("s"), pa.timestamp("us"), pa.timestamp("ns"), pa.timestamp("ns", "+02:00"):
        column = pa.array(times, kind)
        records = stored(pa.table({"at": column}), timestamp="at")
        assert [each.timestamp_ms for each in records] == list(map(timestamp_ms, column.to_pylist()))


def test_the_times_of_pandas_mean_what_the_equal_datetimes_mean(zone, pd):
    naive = dt.datetime.fromisoformat("2024-11-03 01:45:00.123456")
    aware = naive.replace(tzinfo=dt.UTC)
    for convert in (
        timestamp_ms,
        parse_start,
        parse_moment,
        lambda at: delay_ms_of(None, at, 1_730_000_000_000),
    ):
        for moment in naive, naive.replace(fold=1), aware:
            assert convert(pd.Timestamp(moment)) == convert(moment)
        with pytest.raises(errors.QuorumlogError, match="NaT"):
            convert(pd.NaT)
    assert parse_start(pd.Timedelta("90s"), aware) == parse_start("-90s", aware)
    assert duration_ms("delay", pd.Timedelta("90s")) == 90_000
    assert list(problems("quorumlog/client/new.py", "moment.timestamp()"))
    assert not list(problems("quorumlog/client/new.py", "pa.timestamp('ms')"))
