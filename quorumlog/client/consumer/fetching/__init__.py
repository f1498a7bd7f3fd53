"""Fetches a consumer's records from the replicas.

readers.py         decides how each partition is read, and runs the tasks
stream.py          the fetch stream, which reads all partitions from one node
stream_state.py    its partitions and its credit
reader.py          reads one partition alone: in reverse, or after an error
admission.py       divides the buffer between the two
attempts.py        the retries of both; outage.py paces them
locator.py         looks up start and end offsets
replica_choice.py  chooses the node
"""
