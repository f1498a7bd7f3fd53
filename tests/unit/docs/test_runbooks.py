"""Each alert has a runbook, and the commands in a runbook exist."""

import re
import shlex
from contextlib import suppress

import pytest
from click.exceptions import NoArgsIsHelpError

from quorumlog.command.generate.alerts import ALERTS, anchor_of
from tests.support.command.running import parsed
from tests.support.docs.pages import DOCS

RUNBOOKS = DOCS / "reference" / "runbooks.md"


def test_each_alert_has_a_runbook_with_advice_and_no_runbook_is_left_over() -> None:
    sections = re.split(r"^## ", RUNBOOKS.read_text(), flags=re.MULTILINE)[1:]
    found = {section.partition("\n")[0]: section for section in sections}
    alerts = {name: text for name, text in found.items() if name.startswith("Quorumlog")}
    assert list(alerts) == [alert.name for alert in ALERTS], "in the order of the rules"
    assert {anchor_of(alert) for alert in ALERTS} == {name.lower() for name in alerts}
    for name, text in alerts.items():
        for part in ("**For your data:**", "**Look at:**", "**Do:**"):
            assert part in text, f"{name}: {part}"


def test_a_full_table_is_cleared_group_by_group() -> None:
    advice = RUNBOOKS.read_text().partition("## QuorumlogTableNearlyFull")[2].partition("\n## ")[0]
    assert re.search(r"group set \S+ --expires-after", advice)
    assert "Avoid `groups.expires_after`" in advice


@pytest.mark.parametrize("call", sorted(set(re.findall(r"`quorumlog ([^`]+)`", RUNBOOKS.read_text()))))
def test_a_runbook_names_commands_that_exist(call: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with suppress(NoArgsIsHelpError):  # it names the command alone
        parsed(shlex.split(call), monkeypatch)
