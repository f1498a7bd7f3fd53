"""The coordinator of consumer groups: what the leader decides, and nothing that a rule could depend on.

    coordinator.py  Coordinator: which member is gone, who gets which partition, what is overdue
    assignors.py    how partitions are shared out
    expiry.py       which groups no one has used for long
    lease_clock.py  LeaseClock: time that does not run while this process sleeps

No I/O: the clock is an argument. node/service/group proposes what the coordinator says; the state machine
checks it (node/machine/group). What is kept here is lost with the leadership, and the next leader begins
with full leases: that can only prolong a membership.
"""
