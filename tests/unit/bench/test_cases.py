"""Which cases run: all that are quick enough, or those that were asked for."""

from __future__ import annotations

from bench.cases import CASES


def selected(*wanted: str) -> set[str]:
    return {name for case in CASES if case.is_selected(wanted) for name in case.names}


def test_a_name_or_its_beginning_selects_a_case() -> None:
    assert selected("join-far") == selected("join") == {"join", "join-far"}
    assert "produce-awaited" in selected("produce")


def test_what_takes_very_long_runs_only_by_its_name() -> None:
    assert "compact-1e8" not in selected() | selected("compact")
    assert selected("compact-1e8") == {"compact-1e8"}


def test_the_cases_that_need_an_object_store_run_only_by_name() -> None:
    assert not any(name.startswith("tiering") for name in selected() | selected("tiering"))
    assert selected("tiering-small-disks") == {"tiering-small-disks"}
    assert "tiering-replay" in selected("tiering-disk")
