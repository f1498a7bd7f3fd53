"""pandas, Polars and DuckDB take a scan in one line."""

import subprocess
import sys
import uuid

import duckdb
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

from quorumlog.client import AsyncClient, InvalidRequest, WrongType
from tests.support.waiting import UNIT_S

READERS = {
    "pandas": pd.DataFrame.from_arrow,
    "polars": pl.DataFrame,
    "duckdb": lambda scan: duckdb.sql("select * from scan").pl(),
}


@pytest.mark.parametrize("library", READERS)
def test_a_library_gets_all_rows_or_an_error_that_names_the_record(client, events, malformed, library):
    read = READERS[library]
    assert list(read(client.scan(events, values="json"))["id"]) == list(range(30_000))
    assert read(client.scan(events, partitions=[1])).shape == (0, 6)
    with pytest.raises(Exception, match=f"{malformed}/0 at offset 10000.*infer_rows"):
        read(client.scan(malformed, values="json"))


@pytest.mark.quick
def test_duckdb_joins_a_scan_with_itself(client, events):
    scan = client.scan(events, values="json", partitions=[2])  # noqa: F841 - DuckDB finds it by its name
    assert duckdb.sql("select count(*) from scan a join scan b on a.id = b.id + 1").fetchall() == [(4999,)]


@pytest.mark.parametrize("fast_wire", [True, False])
async def test_an_asynchronous_scan_has_the_same_rows(nodes, client, events, fast_wire):
    async with AsyncClient(nodes.servers, fast_wire=fast_wire) as other:
        scan = await other.scan(events, values="json", start=-3000)
        assert await scan.to_table() == client.scan(events, values="json", start=-3000).to_table()


@pytest.mark.parametrize(
    "abandon",
    [
        "duckdb.sql('select id from scan limit 1').fetchall()",
        "duckdb.sql('select id from split limit 1').fetchall()",
        "kept = [pyarrow.RecordBatchReader.from_stream(scan), iter(split)]; list(map(next, kept))",
    ],
)
def test_a_program_exits_with_an_abandoned_stream(nodes, events, abandon):
    program = f"""
import duckdb, pyarrow
from quorumlog.client import Client
with Client({nodes.servers!r}) as client:
    scan = client.scan({events!r}, values="json")
    (split,) = scan.splits(1)
    {abandon}
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=30 * UNIT_S)
    assert (done.returncode, done.stderr) == (0, b"")


def test_pandas_keeps_large_integers_beside_nulls_with_arrow_types(nodes, client):
    topic = nodes.topic()
    with client.producer() as producer:
        producer.send_frame(topic, pd.DataFrame({"id": pd.array([2**53 + 1, None], "Int64")}))
    frame = client.scan(topic, values="json").to_table().to_pandas(types_mapper=pd.ArrowDtype)
    assert int(frame["id"][0]) == 2**53 + 1


def test_only_send_frame_takes_the_tables_of_polars_and_duckdb(nodes, client):
    topic = nodes.topic()
    columns = {"price": [2.0, None], "name": ["x", None]}
    frames = (
        duckdb.from_arrow(pa.table(columns)),
        pl.DataFrame(columns, schema_overrides={"name": pl.Categorical}),
    )
    with client.producer() as producer:
        for frame in *frames, frames[-1].lazy():
            for call in "send_many", "submit_many", "send_records", "submit_records":
                with pytest.raises(WrongType, match="send_frame"):
                    getattr(producer, call)(topic, frame)
        for frame in frames:
            producer.send_frame(topic, frame, key="name")
        producer.send_many(topic, pl.Series([b"a", b"b"]))
    rows = [b'{"price":2.0,"name":"x"}', b'{"price":null,"name":null}']
    assert client.scan(topic).to_table()["value"].to_pylist() == [*rows, *rows, b"a", b"b"]


def test_a_polars_key_is_never_a_memory_address(nodes, client):
    topic = nodes.topic(partitions=4)
    frame = pl.DataFrame({"k": [uuid.UUID(int=7) for _ in range(9)]})
    wide = pl.DataFrame({"k": [1]}, schema={"k": pl.Int128})
    with client.producer() as producer:
        for refused in pl.DataFrame({"k": [object()]}), frame.lazy().collect_batches(), wide:
            with pytest.raises(WrongType, match="'k'"):
                producer.send_frame(topic, refused, key="k", binary="base64")
        producer.send_frame(topic, frame, key="k")
    assert client.scan(topic).to_table()["key"].to_pylist() == [str(uuid.UUID(int=7)).encode()] * 9


@pytest.mark.parametrize(
    "value",
    [
        "'24:00:00'::time",
        "array_value('01:00:00+02'::timetz)",
        f"{{'a': {2**128 - 1}::uhugeint}}",
        "'-infinity'::timestamp_ns",
        "'infinity'::date",
        "'101'::bit",
        "1::variant",
        "interval 1 month",
        "union_value(a := 1)",
    ],
)
def test_what_duckdb_would_change_is_refused(nodes, client, value):
    topic = nodes.topic()
    with client.producer() as producer:
        with pytest.raises(InvalidRequest, match="'x'"):
            producer.send_frame(topic, duckdb.sql(f"select {value} as x"), binary="base64")
        producer.send_frame(topic, duckdb.sql(f"select ({value})::varchar as x, 1::uhugeint as y"))
    assert client.scan(topic, values="json").to_table()["y"].to_pylist() == [1]
