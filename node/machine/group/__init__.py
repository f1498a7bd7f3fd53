"""The replicated state of consumer groups and queues: members, assignments and committed offsets.

    groups.py       Groups: the table of all groups; create, configure, delete
    memberships.py  Memberships: join_group, leave_group
    assignments.py  Assignments: assign_partitions, take_partitions
    offsets.py      GroupOffsets: commit_offsets, seek_group
    pending.py      PendingOffsets: the offsets that open Kafka transactions will commit
    classic.py      Generations: sync_group, for Kafka consumers with the classic protocol
    incremental.py  Heartbeats: consumer_heartbeat, for those with the consumer protocol (KIP-848)
    job_acks.py     JobAcks: settle, which acknowledges or fails a queue's jobs

    group.py        Group: the members, partitions and events of one group
    history.py      History: a group's latest events
    ownership.py    Ownership: the owner, assignment and offset of each partition of a topic
    settled.py      Settled: the done and failed records above a queue's offset
    skipping.py     moves a group's offsets past a trim, with the column operations of masks.py

Nothing here decides assignments or timeouts. The coordinator does (node/service/group), and proposes each
decision together with the state that it was based on. The machine refuses it if that state has changed.

An assignment is identified by its generation (`granted_at`): the sequence number of the command that made it.
A commit names that generation, so a late commit from a member that has lost the partition is refused.

In a *queue* the members share each partition record by record. Only the leader tracks the jobs in flight; the
log has the outcomes.
"""
