"""Copies a topic from one running cluster to another, exactly once: `quorumlog copy`.

    copier.py   Copier: reads the source topic, and writes it to the target in transactions
    columns.py  regroups source batches into batches for the copy; `restore --topic` uses it, too
    ledger.py   Ledger: checkpoints of the offsets copied so far, in a topic of the target cluster

Each transaction holds records and their checkpoint, so a crash leaves both or neither. It commits only if the
target's partitions still end at the previous checkpoint. That rejects a killed process's late request,
duplicates from a second copier, and a topic that another program writes to.

A producer cannot skip offsets. If retention, compaction or redaction has left a gap in the source, later
records get lower offsets in the copy. Each gap is recorded, to translate the offsets of consumer groups.
"""
