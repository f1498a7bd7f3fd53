"""The output of commands: tables, streams of documents, and --quiet."""

from __future__ import annotations

import io
import logging
from collections.abc import Iterator
from contextlib import redirect_stdout

import pytest
import yaml

from quorumlog.command.shell import connection
from quorumlog.command.terminal.output import (
    print_info,
    print_stderr,
    print_structured,
    print_table,
    set_quiet,
)


class Terminal(io.StringIO):
    """Text output that claims to be a terminal."""

    def isatty(self) -> bool:
        return True


@pytest.fixture
def terminal(monkeypatch: pytest.MonkeyPatch) -> Terminal:
    """A narrow terminal that replaces stdout."""
    monkeypatch.setenv("COLUMNS", "20")
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.delenv("NO_COLOR", raising=False)
    return Terminal()


@pytest.fixture(autouse=True)
def _loud_again() -> Iterator[None]:
    yield
    set_quiet(False)


ROWS = [("long" * 10, 5, None), ("日本", 1234, "last")]


def test_numbers_are_aligned_right_and_rows_have_no_trailing_spaces(
    capsys: pytest.CaptureFixture[str],
) -> None:
    print_table(("NAME", "COUNT", "NOTE"), ROWS)
    assert capsys.readouterr().out.splitlines() == [
        f"NAME{' ' * 38}COUNT  NOTE",
        f"{'long' * 10}      5",
        f"日本{' ' * 39}1234  last",  # two cells for each of these characters
    ]


def test_a_narrow_terminal_cuts_nothing_off(terminal: Terminal) -> None:
    with redirect_stdout(terminal):
        print_table(("NAME", "COUNT", "NOTE"), ROWS)
    first, row, _ = terminal.getvalue().splitlines()
    assert "long" * 10 in row
    assert first.startswith("\x1b[1m")


@pytest.mark.parametrize(("variable", "value"), [("NO_COLOR", "1"), ("TERM", "dumb")])
def test_colours_can_be_turned_off(
    terminal: Terminal, monkeypatch: pytest.MonkeyPatch, variable: str, value: str
) -> None:
    monkeypatch.setenv(variable, value)
    with redirect_stdout(terminal):
        print_table(("NAME",), [("a",)])
    assert terminal.getvalue() == "NAME\na\n"


def test_several_results_are_a_stream_of_documents(capsys: pytest.CaptureFixture[str]) -> None:
    for number in (1, 2):
        assert print_structured({"n": number}, "yaml")
    assert list(yaml.safe_load_all(capsys.readouterr().out)) == [{"n": 1}, {"n": 2}]
    assert not print_structured({}, "wide")


def test_quiet_omits_hints_but_not_errors(capsys: pytest.CaptureFixture[str]) -> None:
    set_quiet(True)
    print_info("a hint")
    print_stderr("an error")
    assert capsys.readouterr().err == "an error\n"


def test_client_warnings_are_printed_by_default(capsys, monkeypatch):
    log = logging.getLogger("quorumlog.client")
    monkeypatch.setattr(log, "propagate", False)  # pytest has handlers on the root logger
    monkeypatch.setattr(log, "handlers", [])
    monkeypatch.setattr(log, "level", logging.NOTSET)
    log.setLevel(logging.INFO)

    async def command():
        log.info("connected")
        log.warning("reads may be stale")

    connection.run(command)
    log.setLevel(logging.NOTSET)
    assert capsys.readouterr() == ("", "warning: reads may be stale\n")
