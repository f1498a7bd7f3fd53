"""The client side of consumer groups.

membership.py    Membership: joins the group, sends heartbeats and leaves
partitions.py    MemberPartitions: the assigned partitions and their committed offsets
subscription.py  Subscription: the subscribed topics
stream.py        MemberStream: the stream to the leader, with heartbeats and commits
reading.py       GroupReading: fetches the assigned partitions, and tracks which records are processed
options.py       GroupOptions
"""
