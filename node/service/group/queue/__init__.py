"""Queues: consumer groups whose members share partitions record by record.

    dispatcher.py       Dispatcher: assigns jobs to workers; no I/O
    backlog.py          Backlog: chooses the topic and partition to serve next
    circuit_breaker.py  CircuitBreaker: pauses a queue whose jobs all fail
    queue_partition.py  QueuePartition: the delivery state of each record in one partition
    manager.py          QueueManager: runs a dispatcher for each queue on the leader
    member_jobs.py      MemberJobs: a worker's jobs in flight, and its acknowledgements
    ack_batcher.py      AckBatcher: replicates the outcomes of all workers in batches
    dead_letters.py     DeadLetters: moves jobs that have failed too often
    gaps.py             Gaps: finds offsets that have no record
    scheduler.py        JobScheduler: gives timers to jobs that must wait, and reopens them
    timer_lanes.py      TimerLanes: reads and writes those timers
    private_jobs.py     appends a job that no reader but its queue sees
    hidden_jobs.py      HiddenJobs: moves the delayed jobs of feature level 7 to their own topics
    delay_service.py    DelayService: creates the queue of a delayed job
    deletions.py        Deletions: keeps the cleaner, trims and seeks from losing a waiting job
    control.py          JobControl: cancels jobs, and redrives dead letters
    records.py          reads and encodes records for the others
    inspection.py       QueueInspection: describes a queue for operators

As in AMQP, to *settle* a job is to record its outcome: done or failed. A *lane* is a partition in which
timers wait (proto/delays.py).
"""
