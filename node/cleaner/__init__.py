"""The cleaner: enforces retention, compacts topics and erases redacted records. Only the leader runs it.

    survey.py            reads the log and the replicated state into Facts
    record_counts.py     counts the committed records of topics with Kafka transactions, for the survey
    local_window.py      finds what is beyond a tiered topic's local retention, for the survey
    facts.py             the planner's input
    planner.py           decides, without I/O: trim, drop, move or compact
    layout.py            chooses which archive files to retain and which to rewrite
    compaction_steps.py  chooses the partitions that a compaction rewrites next
    transfers.py         chooses the uploads and downloads of tiered storage
    plan.py              the planner's output
    rewriter.py          writes archive files, copies them to a majority, and publishes them in the log
    rewrite_process.py   runs the child process that writes them
    cleaner.py           the loop: survey, plan, execute; and the alarm when it is blocked or falls behind
    bucket_custody.py    what the loop needs from node/tiering

Terms: to *trim* a partition is to advance its start offset. To *drop* a segment is to delete it. To *move*
records is to copy them from the shared log to their topic's *archive files*. A *purge* erases the bytes of
redacted records or deleted topics. An *undo* holds the files that a compaction replaced, so that it can be
reverted.

Every decision becomes a log entry, so all nodes delete the same records. A segment is dropped only when each
topic has trimmed its records there, has moved them to archive files, or may lose them to a limit of the log.
"""
