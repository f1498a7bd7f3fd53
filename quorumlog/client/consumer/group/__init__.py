"""Consumer groups on the client's side.

membership.py    Membership: joins, stays and leaves
partitions.py    MemberPartitions: what the consumer has, and up to where it has committed it
subscription.py  Subscription: which topics it reads
stream.py        MemberStream: the stream to the leader, with heartbeats and commits
reading.py       GroupReading: what the consumer reads for the group, and which records are done
options.py       GroupOptions
"""
