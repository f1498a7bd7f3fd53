"""`quorumlog export`."""

import random
import re
import shlex
import signal
import socket
import subprocess
import sys
from decimal import Decimal

import pyarrow as pa
import pytest
from pyarrow import parquet

from quorumlog.client import JsonSerializer, ProducerRecord
from quorumlog.command.main import main
from quorumlog.command.terminal import progress
from tests.support import random_columns
from tests.support.seeds import seed_for
from tests.support.waiting import eventually


@pytest.fixture
def path(tmp_path):
    return tmp_path / "out.parquet"


@pytest.fixture
def export(nodes, path):
    return lambda topic, options: main(
        ["export", topic, str(path), "--servers", nodes.servers, *shlex.split(options)]
    )


def test_the_file_equals_the_scan(export, path, client, events, monkeypatch, capsys):
    monkeypatch.setattr(progress, "LINE_EVERY_S", 0)
    assert export(events, "--values json") == 0
    assert parquet.read_table(path) == client.scan(events, values="json", headers=True).to_table()
    assert parquet.read_metadata(path).num_row_groups > 1
    assert "(100 %)" in capsys.readouterr().err


@pytest.mark.quick
def test_a_failure_leaves_only_the_old_file(export, path, malformed, capsys):
    path.write_text("old")
    assert export(malformed, "") == 2
    assert export(malformed, "--values json --force") == 1
    assert [each.read_text() for each in path.parent.iterdir()] == ["old"]
    errors = capsys.readouterr().err
    assert f"{malformed}/0 at offset 10000" in errors
    assert "--infer-all" in errors


@pytest.mark.parametrize(
    ("options", "rows", "columns"),
    [
        ("--values json --infer-all --on-error null", 10_002, ["id", "late", "parse_error"]),
        ("--values json --field late=bool -o 1:-1", 10_000, ["late"]),
        ("--values text --since 2001-01-01 --until -1d -p 0", 2, ["value"]),
        ("-o :0", 0, ["value"]),
    ],
)
def test_options_select_rows_and_columns(export, path, malformed, options, rows, columns):
    assert export(malformed, options) == 0
    table = parquet.read_table(path)
    assert (len(table), table.column_names[5:]) == (rows, ["headers", *columns])


@pytest.mark.parametrize("options", ["--infer-all", "--values json --field id=number", "--since soon"])
def test_bad_options_are_usage_errors(export, path, malformed, options):
    assert export(malformed, options) == 2
    assert list(path.parent.iterdir()) == []


def test_decimals_keep_their_digits(export, path, nodes, client):
    topic = nodes.topic()
    with client.producer() as producer:
        producer.send(topic, b'{"price":12345678901234567890.12}')
    assert export(topic, "--values json --field price=decimal128(22,2)") == 0
    assert parquet.read_table(path)["price"].to_pylist() == [Decimal("12345678901234567890.12")]


def test_sigterm_leaves_no_file(path):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        servers = f"--servers=127.0.0.1:{silent.getsockname()[1]}"
        command = [sys.executable, "-m", "quorumlog.command.main", "export", "events", path, servers]
        with subprocess.Popen(command) as process:
            eventually(lambda: list(path.parent.iterdir()), "it has begun its file")
            process.terminate()
    assert process.returncode == -signal.SIGTERM
    assert list(path.parent.iterdir()) == []


def test_bad_rows_are_counted_and_the_advice_reads_them(export, path, nodes, client, capsys):
    topic = nodes.topic()
    with client.producer() as producer:
        producer.send_many(topic, [b'{"id":0,"a=b c":"-"}', *[b'{"id":1,"a=b c":5}'] * 999])
    assert export(topic, "--values json") == 1
    advice = re.findall(r"--field '.*?'|--on-error \S+|--infer-all", capsys.readouterr().err)
    assert len(advice) == 2
    for options in advice:
        assert export(topic, f"--values json --force {options}") == 0
        assert parquet.read_table(path)["a=b c"].to_pylist() == ["-", *["5"] * 999]
        assert "warning" not in capsys.readouterr().err
    assert export(topic, "--values json --force --on-error null --quiet") == 0
    assert "999 of 1,000" in capsys.readouterr().err


def test_what_is_left_out_gets_a_warning(nodes, client, tmp_path):
    def warnings(name, options):
        command = [sys.executable, "-m", "quorumlog.command.main", "export", topic, tmp_path / name]
        done = subprocess.run(
            [*command, "-s", nodes.servers, *options.split()], capture_output=True, check=True
        )
        return re.findall("warning: .*", done.stderr.decode())

    topic = nodes.topic()
    with client.producer() as producer:
        producer.send_records(topic, [ProducerRecord(b"{}", headers={"a": b"b"}), ProducerRecord(None)])
    found = warnings("x.CSV", "--values json --field typo=int8")
    assert all(name in line for name, line in zip([".csv", "'typo'"], found, strict=True))
    assert warnings("later.2027-01", "-o 1") == []


@pytest.mark.quick
def test_headers_are_exported_unless_they_are_declined(export, path, nodes, client):
    topic = nodes.topic()
    client.append(topic, b"{}", headers={"a": b"b"})
    client.append(topic, None)
    assert export(topic, "--tombstones") == 0
    columns = parquet.read_table(path).to_pydict()
    assert (columns["headers"], columns["tombstone"]) == ([[{"key": "a", "value": b"b"}], []], [False, True])
    assert export(topic, "--no-headers --force") == 0
    assert "headers" not in parquet.read_schema(path).names


def test_each_type_is_exported_by_its_printed_name(export, path, nodes, client):
    dice = random.Random(seed_for("export"))
    unfit = pa.decimal128(5, -3)
    kinds = [each for each in random_columns.SCALAR_TYPES if each != unfit]
    arrays = [random_columns.scalars(dice, 20, kind)[0] for kind in kinds]
    arrays += [random_columns.column(dice, 20, kinds)[0] for _ in range(60)]
    arrays = [each for each in arrays if str(unfit) not in str(each.type)]
    frame = pa.table({f"c{at}": each for at, each in enumerate(arrays)})
    topic = nodes.topic()
    with client.producer(value_serializer=JsonSerializer(nan_as_null=True)) as producer:
        producer.send_frame(topic, frame, binary="base64")
        assert export(topic, f"--values json --field 'c0={unfit}'") == 2
        options = shlex.join(f"--field={field.name}={field.type}" for field in frame.schema)
        assert export(topic, f"--values json {options}") == 0
        producer.send_frame(topic, parquet.read_table(path, columns=frame.column_names), binary="base64")
    both = client.scan(topic, values="json", schema=frame.schema).to_table().select(frame.column_names)
    assert [field for field in both.schema if both[field.name][:20] != both[field.name][20:]] == []


def test_views_are_exported_inside_every_container(export, path, nodes, client):
    values = {
        "string_view": "a",
        "struct<x: string_view, string_view: binary_view>": {"x": "a", "string_view": b"b"},
        "list<string_view>": ["a", None],
        "large_list<struct<x: binary_view>>": [{"x": b"a"}, None],
        "list_view<string_view>": ["a"],
        "large_list_view<string_view>": ["a"],
        "map<string_view, string_view>": [{"key": "a", "value": "b"}],
        "dictionary<string_view, int8>": "a",
        "run_end_encoded<int32, string_view>": "a",
    }
    columns = {f"c{at}": [value, None, value] * 1100 for at, value in enumerate(values.values())}
    kinds = [*values, "fixed_size_list<string_view>[2]"]
    columns["pair"] = [["a", None]] * 3300
    topic = nodes.topic()
    with client.producer() as producer:
        producer.send_frame(topic, pa.table(columns), binary="base64")
    options = shlex.join(f"--field={name}={kind}" for name, kind in zip(columns, kinds, strict=True))
    assert export(topic, f"--values json {options}") == 0
    table = parquet.read_table(path, columns=list(columns))
    assert table.to_pydict() == {**columns, "c6": [[("a", "b")], None, [("a", "b")]] * 1100}
    assert table["c0"].type == pa.string_view()


@pytest.mark.parametrize(
    ("kind", "cause"),
    [
        ("fixed_size_list<int8>[0]", "--field x"),
        ("list<struct<a: fixed_size_list<int8>[0]>>", "--field x"),
        ("fixed_size_binary[0]", "--field x"),
        ("timestamp[ms, tz=Europe/Berln]", "timezone"),
    ],
)
def test_a_type_that_cannot_be_exported_is_refused(export, path, nodes, capsys, kind, cause):
    assert export(nodes.topic(), f"--values json --field 'x={kind}'") == 2
    assert cause in capsys.readouterr().err
    assert not path.exists()
