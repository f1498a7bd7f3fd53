"""The cleaner: enforces retention, compacts topics and removes redacted bytes. Only the leader runs it.

    survey.py      reads the log and the replicated state into Facts
    overhead.py    measures the indexes, views and snapshots that the size limit counts
    facts.py       what the planner knows
    planner.py     decides, without I/O: trim, drop, move or compact
    layout.py      the planner's choice of which archive files to keep and which to rewrite
    compaction_steps.py  its choice of the partitions that a compaction rewrites next
    plan.py        what the planner has decided
    rewriter.py    writes archive files, copies them to a majority, and publishes them in the log
    condensing.py  the child process that writes them
    lag.py         detects that the cleaner falls behind
    cleaner.py     the loop: survey, plan, execute; and the alarm when it is blocked

Every decision becomes a log entry, so all nodes delete the same records. A segment is dropped only when each
topic has trimmed its records there, has moved them to archive files, or may lose them to a limit of the log.
"""
