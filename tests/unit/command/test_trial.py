"""The parts of `quorumlog local`; tests/cluster/nodes runs it as a whole."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorumlog.client.base.errors import UnknownOption
from quorumlog.command.local.smoke import Input, Report, choose_input
from quorumlog.command.produce.lines import SkippedLine


def test_the_input_stays_the_same_when_the_file_grows(tmp_path: Path) -> None:
    file = tmp_path / "log"
    file.write_bytes(b"a\n\n\xff\xfe\nlast")
    source = Input(file)
    with file.open("ab") as growing:
        growing.write(b" and more\nlines\n")
    assert list(source.lines()) == list(source.lines()) == [b"a", b"", b"\xff\xfe", b"last"]


def test_half_way_is_in_the_middle_of_a_small_file(tmp_path: Path) -> None:
    file = tmp_path / "log"
    file.write_bytes(b"line\n" * 100)
    parts = [part for _, part in Input(file).chunks()]
    assert len(parts) == 20
    assert parts[-1] == 1.0


def test_lines_that_are_too_long_are_reported(tmp_path: Path) -> None:
    file = tmp_path / "log"
    file.write_bytes(b"short\nmuch too long\nshort\n")
    source = Input(file, max_line_size=5)
    assert list(source.lines()) == [b"short", b"short"]
    assert source.skipped == [SkippedLine(2, 13)]


def test_the_input_is_the_given_file_or_an_existing_one(tmp_path: Path) -> None:
    assert choose_input(None).stat().st_size > 0
    (tmp_path / "empty").touch()
    for nothing in ("empty", "none", "."):
        with pytest.raises(UnknownOption, match="--input"):
            choose_input(str(tmp_path / nothing))


def test_only_a_complete_and_identical_reading_is_good() -> None:
    good = {"records": 2, "acknowledged": 2, "read_back": 2, "identical": True}
    assert Report(**good).good
    for broken in ({"read_back": 3}, {"acknowledged": 1}, {"identical": False}, {"in_order": False}):
        assert not Report(**{**good, **broken}).good


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_the_input_may_be_saved_on_windows(tmp_path, encoding):
    (tmp_path / "input").write_bytes("Köln\r\nBonn\r\n".encode(encoding))
    assert list(Input(tmp_path / "input").lines()) == ["Köln".encode(), b"Bonn"]
