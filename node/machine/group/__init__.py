"""Consumer groups: who reads which partition, and how far each is done.

    groups.py       Groups: all of them by id and name; create, configure, delete
    memberships.py  Memberships: join_group, leave_group
    assignments.py  Assignments: assign_partitions, take_partitions
    offsets.py      GroupOffsets: commit_offsets, seek_group
    classic.py      Generations: sync_group, for Kafka consumers
    settles.py      Settles: settle

    group.py        Group: members, partitions and events of one group
    topic_change.py TopicChange: the deletion or growth of a topic, which idle groups defer
    member.py       Member
    ownership.py    Ownership: owner, grant and offset of each partition of a topic
    settled.py      Settled: what is done above a queue's offset, and what has failed

Nothing here decides who gets what, or that time is up: the coordinator does (node/service/group), and
proposes the outcome together with what it saw. The machine refuses it if that has changed since.

A partition's *grant* is the stamp of the entry that gave it to its owner. A commit names the grant, so one
that comes late, from a member that has lost the partition, is refused.

In a *queue* the members share each partition record by record. What they have in hand is known to the leader
alone; the log has the outcomes.
"""
