"""Queues: consumer groups whose members share partitions record by record.

    dispatcher.py       Dispatcher: assigns jobs to workers; no I/O
    queue_partition.py  QueuePartition: the delivery state of each record in one partition
    manager.py          QueueManager: runs a dispatcher for each queue on the leader
    member_jobs.py      MemberJobs: a worker's jobs in flight, and its acknowledgements
    ack_batcher.py      AckBatcher: replicates the outcomes of all workers in batches
    dead_letters.py     DeadLetters: moves jobs that have failed too often
    gaps.py             Gaps: finds offsets that have no record
    lanes.py            delayed jobs: creates their topic, and moves them when they are due
    inspection.py       QueueInspection: describes a queue for operators

As in AMQP, to *settle* a job is to record its outcome: done or failed. A *lane* is a partition in which
delayed jobs wait.
"""
