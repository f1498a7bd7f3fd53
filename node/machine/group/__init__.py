"""Consumer groups: partition assignments and committed offsets.

    groups.py       Groups: all of them by id and name; create, configure, delete
    memberships.py  Memberships: join_group, leave_group
    assignments.py  Assignments: assign_partitions, take_partitions
    offsets.py      GroupOffsets: commit_offsets, seek_group
    classic.py      Generations: sync_group, for Kafka consumers
    settles.py      Settles: settle

    group.py        Group: members, partitions and events of one group
    topic_change.py TopicChange: the deletion or growth of a topic, which idle groups defer
    member.py       Member
    ownership.py    Ownership: owner, assignment and offset of each partition of a topic
    settled.py      Settled: what is done above a queue's offset, and what has failed

Nothing here decides assignments or timeouts: the coordinator does (node/service/group), and
proposes the outcome together with what it saw. The machine refuses it if that has changed since.

An assignment is identified by its *grant*, the stamp of the entry that made it. A commit names the grant, so
a late commit from a member that has lost the partition is refused.

In a *queue* the members share each partition record by record. Only the leader tracks the jobs in flight;
the log has the outcomes.
"""
