"""Work queues, in which consumers share a topic's records one by one.

queue.py      AsyncQueue: iterates over jobs, or calls a handler for each
job.py        AsyncJob: one record, with ack(), nack() and term()
workers.py    Workers: runs a handler for several jobs concurrently
sender.py     JobSender: enqueues immediate and delayed jobs
options.py    QueueOptions, and how they are applied to an existing group
view.py       QueueView: inspects jobs without consuming them

jobs.py       QueueJobs: holds and prefetches the jobs that the leader has assigned
held.py       HeldJob: the state of one of them
window.py     Window: how many jobs to ask for
outcomes.py   Outcomes: reports job outcomes to the leader, in batches
reading.py    JobReader: fetches the records of a range from any replica
"""
