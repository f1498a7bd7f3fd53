"""The `event` of a JSON log line. Operators filter and alert on it, so a name never changes.

An event is named once, after its logger and the first words of its message, and event_meanings.py lists
that name. `make generate` and `make check` fail for a log call whose name is not listed.

- A new message: add its name and meaning to event_meanings.py.
- A reworded message: add a line to REWORDED.
- A module that moves: pass its old name to `logging.getLogger`, which also keeps the `logger` field.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

# The name that today's wording would give, and the event's fixed name.
REWORDED: Final[Mapping[str, str]] = {
    "disk_handover.this_nodes_transferring_leadership_to": (
        "disk_handover.this_nodes_disk_is_transferring_leadership_to"
    ),
    "sweeper.deleted_obsolete_object_s_under": "sweeper.deleted_obsolete_object_version_s_under",
}

_PLACEHOLDER: Final = re.compile(r"%[-#0-9.]*[a-z%]|'")
_NAME_WORDS: Final = 8


def event_name(logger: str, template: str) -> str:
    """Return the name of the event that a logger writes with this message, before its values are inserted."""
    words = re.findall(r"[a-z0-9]+", _PLACEHOLDER.sub("", template).lower())
    name = f"{logger.rpartition('.')[2]}.{'_'.join(words[:_NAME_WORDS])}"
    return REWORDED.get(name, name)
