"""Generates docs/reference/log-events.md from the log calls and node/logs/event_meanings.py."""

from __future__ import annotations

from collections import defaultdict

from quorumlog.node.logs.event_meanings import MEANINGS
from quorumlog.node.logs.events import event_name
from tools.generate import DOCS, CannotGenerate, Files, with_sections
from tools.generate.log_calls import log_calls
from tools.generate.markdown import prose, table

PAGE = DOCS / "reference" / "log-events.md"

_LEVEL_OF = {"exception": "error", "log": "varies"}  # the other methods are named after their level


def files() -> Files:
    """Yield the page."""
    levels = defaultdict(set)
    for call in log_calls():
        levels[event_name(call.logger, call.template)].add(_LEVEL_OF.get(call.method, call.method))
    if gone := sorted(MEANINGS.keys() - levels.keys()):
        raise CannotGenerate(f"no log call has the name {', '.join(gone)}; see node/logs/events.py")
    if new := sorted(levels.keys() - MEANINGS.keys()):
        raise CannotGenerate(f"add the meaning of {', '.join(new)} to node/logs/event_meanings.py")
    rows = [(f"`{name}`", ", ".join(sorted(levels[name])), prose(MEANINGS[name])) for name in sorted(levels)]
    yield PAGE, with_sections(PAGE.read_text(), {"events": table(("Event", "Level", "Meaning"), rows)})
