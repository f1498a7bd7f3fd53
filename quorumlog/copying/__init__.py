"""Copies a topic from one running cluster to another, exactly once: `quorumlog copy`.

    copier.py   Copier: reads the source, and writes a transaction for each step
    ledger.py   Ledger: the positions, in a topic of the target cluster

A step's records and positions are one entry of the target's log, so a kill leaves both or neither. Each step
expects the target's partitions to end at the positions before it. That rejects the late request of a killed
process, duplicates from a second copier, and a topic that another program writes to.

A producer cannot skip offsets. If retention, compaction or redaction has left a gap in the source, the
following records get lower offsets in the copy. The ledger keeps each gap, to translate offsets of groups.
"""
