"""Work queues, in which consumers share a topic's records one by one.

queue.py      AsyncQueue: gives the user one job after the other, or calls a handler
job.py        AsyncJob: a record, and what can become of it
workers.py    Workers: call a handler for each job, several at a time
sender.py     JobSender: sends jobs, now or for later
settings.py   apply_settings(): the options of queue() for a group that exists
view.py       QueueView: shows jobs, and takes none

jobs.py       QueueJobs: what the leader has given, fetched ahead
outcomes.py   Outcomes: tells the leader what has become of jobs, many together
reading.py    JobReader: fetches the records of a range from any replica
"""
