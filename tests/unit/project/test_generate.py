"""tools.generate names every stale file, and changes only what it generates."""

import pytest

from tools.generate import CannotGenerate, refresh, with_sections, with_values


def test_a_check_names_every_problem_and_changes_nothing(tmp_path, capsys):
    fresh, stale, missing, extra = (tmp_path / name for name in ("fresh", "stale", "new/missing", "extra"))
    for path in (fresh, stale, extra):
        path.write_text("old")

    def broken():
        raise CannotGenerate("no source")

    def files():
        return {fresh: "old", stale: "new", missing: "new", extra: None}.items()

    assert refresh([broken, files], check=True) == 1
    named = [line.partition(":")[0] for line in capsys.readouterr().err.splitlines()]
    assert named == [__name__, str(stale), str(missing), str(extra)]
    assert (stale.read_text(), missing.exists(), extra.exists()) == ("old", False, True)

    assert refresh([files]) == 0
    assert (stale.read_text(), missing.read_text(), extra.exists()) == ("new", "new", False)
    assert refresh([files], check=True) == 0


def test_a_section_is_replaced_and_must_exist():
    page = "before\n<!-- begin a: generated -->\nold\n<!-- end a -->\nafter\n"
    assert with_sections(page, {"a": "new \\1\n"}) == page.replace("old", "new \\1")
    with pytest.raises(CannotGenerate, match="'b'"):
        with_sections(page, {"b": ""})


def test_a_value_is_replaced_and_its_row_must_exist():
    page = "| all users | 1 |\n| users | 2, or fewer |\n"
    assert with_values(page, {"users": "3"}, r"\d+") == page.replace("2", "3")
    with pytest.raises(CannotGenerate, match="roles"):
        with_values(page, {"roles": "3"}, r"\d+")
