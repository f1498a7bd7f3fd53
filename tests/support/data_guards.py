"""The test files that guard against losing or deleting data.

The gate runs every case in these files, except where a `long` or `sample` marker has a `reason` that says why
it can do without them. tiers.py refuses such a marker without a reason. It does not check other files.
"""

from fnmatch import fnmatch
from pathlib import PurePosixPath

# By folder in tests/: patterns for the names of its files, without `test_` and `.py`.
DATA_GUARDS = {
    "unit/storage": "*",
    "unit/raft": "*",
    "unit/machine": "*",
    "unit/backup": "*",
    "unit/embedded": "cleaning* closing failure redact* rewind",
    "unit/node": (
        "cleaner compaction copies cursors directory encryption group_expiry last_records m*_batches "
        "missed_deletes "
        "outcomes planner retention verify*"
    ),
    "unit/client": (
        "core evidence exit_flush histories interruptions leaving mixed_batches outcomes producer slips "
        "added_partitions kafka_configs missing_offsets topic_ids unread_deletions"
    ),
    "unit/command": "destructive",
    "explore": "kept_seeds",
    "explore/client": "*",
    "explore/features": "*",
    "explore/model": "*",
    "explore/simulation": "*",
    "explore/promises": "*",
    "explore/workers": "*",
    "simulated": "*",
    "compat/golden": "*",
    "compat/release": "upgrade",
    "cluster/chaos": "*",
    "cluster/compose": "compose_guide",
    "cluster/kafka": "exactly_once restore*",
    "cluster/nodes": (
        "*director* backup clocks cop* crashes damage disk_faults encryption identity membership "
        "restarts restore_choices retention transfer wipes"
    ),
    "cluster/records": "exit_code",
    "cluster/tiering": "copies lifecycle recovery s3_backups",
    "system/docs": "existing_data idempotency mishaps",
}


def guards_data(file):
    """Return whether a file, given by its path in the repository, is one of them."""
    path = PurePosixPath(file)
    patterns = DATA_GUARDS.get(str(path.parent).removeprefix("tests/"), "")
    return any(fnmatch(path.name, f"test_{each}.py") for each in patterns.split())
