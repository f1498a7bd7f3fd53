"""Worker programs, generated from seeds, that use only the public API against a real node.

A program reads, handles records and leaves in one of the ways that users write, while a second member joins
or leaves its group. A last member then drains the group. The oracle knows only what handlers finished and
what was committed:

- Nothing is committed or acknowledged that no handler finished.
- A processor, process() and SqlOffsets have exactly one result for each record, from a finished handler.
- No record is handled twice, except those that docs/reference/client.md says are redelivered.
- Every worker returns, and the group can be drained.

A seed decides the program, not the schedule of its threads: timing changes what a run covers, never what it
may do. The spellings that docs/use/groups.md lists as unsafe are not generated.

    program.py   Program: what a seed stands for
    ledger.py    Ledger: what the handlers did
    worker.py    Worker: the generated program
    plain.py     the well-behaved member that causes the rebalance, and drains the group
    run.py       Stage: the node, the input topics and the oracle
"""
