"""Applies a history to a state machine: `python replay.py COMMANDS_PY HISTORY_JSON`.

That adds the outcome to the file. It runs with every release, and takes `machine_on_log` from
that release's tests/support/commands.py.
"""

import hashlib
import json
import runpy
import sys
import tempfile
from pathlib import Path

from quorumlog.proto.entry_pb2 import StateSnapshot
from quorumlog.storage.format import KIND_COMMANDS

SEGMENT_ENTRIES = 30
# The first release did not store these, nor all of today's offset index. `verify` allows for that, too.
LATER_FIELDS = {"deleted_before", "deleted_ms", "previous_state_bytes"}


def digest(data):
    return hashlib.sha256(data).hexdigest()[:8]


def without_later_fields(state):
    snapshot = StateSnapshot.FromString(state)
    for name in LATER_FIELDS & set(snapshot.DESCRIPTOR.fields_by_name):
        snapshot.ClearField(name)
    return snapshot.SerializeToString()


def states(history, machine_on_log, directory):
    """Yield a digest of the state after each entry."""
    with machine_on_log(directory, segment_entries=SEGMENT_ENTRIES) as node:
        for payload in history["entries"]:
            node._new(KIND_COMMANDS, [bytes.fromhex(payload)])
            state = node.machine.snapshot()
            yield digest(without_later_fields(state) if history["is_first_release"] else state)


def files(history, directory):
    """Return a digest of each snapshot and offset index that `states` has written."""
    derived = [] if history["is_first_release"] else [*directory.rglob("*.view"), *directory.rglob("*.state")]
    return {each.name: digest(each.read_bytes()) for each in sorted(derived)}


if __name__ == "__main__":
    file = Path(sys.argv[2])
    history = json.loads(file.read_text())
    machine_on_log = runpy.run_path(sys.argv[1])["machine_on_log"]
    if groups := sys.modules.get("quorumlog.node.machine.group.groups"):
        groups.LEVEL_3_GROUPS = history["level_3_groups"]
    with tempfile.TemporaryDirectory() as name:
        history["states"] = list(states(history, machine_on_log, Path(name)))
        history["files"] = files(history, Path(name))
    file.write_text(json.dumps(history))
