"""tools.generate names every stale file, and changes only what it generates."""

import pytest

from tools.generate import CannotGenerate, events_page, performance, refresh, with_sections, with_values
from tools.generate.log_calls import LogCall
from tools.generate.markdown import prose, table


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


def test_a_help_text_keeps_its_characters_in_markdown():
    text = "a node's --from and 'a-*' match * or <N>, unlike `--to *` and [log.sync](a.md#-b)"
    assert (
        prose(text)
        == r"a node's `--from` and `'a-*'` match \* or \<N>, unlike `--to *` and [log.sync](a.md#-b)"
    )
    assert r"| a\|b |" in table(["Value"], [["a|b"]])


@pytest.mark.parametrize(
    ("messages", "problem"),
    [(["stopped", "paused"], "add the meaning of node.paused"), (["ended"], "has the name node.stopped")],
)
def test_a_new_or_reworded_log_message_stops_the_generator(messages, problem, monkeypatch):
    monkeypatch.setattr(events_page, "MEANINGS", {"node.stopped": "The node has stopped."})
    monkeypatch.setattr(
        events_page, "log_calls", lambda: [LogCall("node", "info", each) for each in messages]
    )
    with pytest.raises(CannotGenerate, match=problem):
        list(events_page.files())


def test_a_benchmark_case_has_only_one_result():
    write, read = {"case": "write", "value": 1}, {"case": "read", "value": 2}
    assert performance.by_case({"cases": [write]}, {"cases": [read]}) == {"write": write, "read": read}
    with pytest.raises(CannotGenerate, match="write"):
        performance.by_case({"cases": [write, read]}, {"cases": [{**write, "value": 3}]})
