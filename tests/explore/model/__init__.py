"""A stateful model test of everything that deletes, moves or copies records. See docs/testing.md.

machine.py   the steps that hypothesis draws, on an embedded log
oracle.py    what the documentation allows and demands; it does no I/O
readers.py   the ways to read a topic
kafka.py     Kafka's writes, transactions and fetches, without a listener
disk.py      which records a directory holds, encrypted or not
store.py     a bucket with versioning and outages, for tiered topics
runs.py      lets hypothesis draw runs, for pytest and `make model`
world.py     virtual time, without threads and child processes
"""
