"""`quorumlog export`."""

import signal
import socket
import subprocess
import sys
from decimal import Decimal

import pytest
from pyarrow import parquet

from quorumlog.command.main import main
from quorumlog.command.terminal import progress
from tests.support.waiting import eventually


@pytest.fixture
def path(tmp_path):
    return tmp_path / "out.parquet"


@pytest.fixture
def export(nodes, path):
    return lambda topic, options: main(
        ["export", topic, str(path), "--servers", nodes.servers, *options.split()]
    )


def test_the_file_equals_the_scan(export, path, client, events, monkeypatch, capsys):
    monkeypatch.setattr(progress, "LINE_EVERY_S", 0)
    assert export(events, "--values json") == 0
    assert parquet.read_table(path) == client.scan(events, values="json").to_table()
    assert parquet.read_metadata(path).num_row_groups > 1
    assert "(100 %)" in capsys.readouterr().err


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
    assert (len(table), table.column_names[5:]) == (rows, columns)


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
