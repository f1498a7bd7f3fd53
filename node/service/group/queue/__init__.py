"""Queues: consumer groups whose members share partitions record by record.

keeper.py         QueueKeeper: runs a dispatcher for each queue while this node leads
member_jobs.py    MemberJobs: what one member has in hand, and what it says of it
settler.py        Settler: replicates outcomes, those of all members together
dead_letters.py   DeadLetters: moves records that have failed too often
gaps.py           Gaps: finds offsets that have no record
lanes.py          Lanes: moves delayed jobs on when their time has come

delay_service.py  DelayService: makes the topic in which they wait
inspection.py     QueueInspection: what a queue looks like from outside
"""
