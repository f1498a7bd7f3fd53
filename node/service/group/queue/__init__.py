"""Queues: consumer groups whose members share partitions record by record.

dispatcher.py    Dispatcher: assigns jobs to workers, with queue_partition.py and backlog.py; no I/O
keeper.py        QueueManager: runs a dispatcher for each queue on the leader
member_jobs.py   MemberJobs: a worker's jobs in flight, and its acknowledgements
settler.py       Settler: replicates the outcomes of all workers in batches
dead_letters.py  DeadLetters: moves jobs that have failed too often
gaps.py          Gaps: finds offsets that have no record
lanes.py         delayed jobs: creates their topic, and moves them when they are due
inspection.py    QueueInspection: describes a queue for operators
"""
