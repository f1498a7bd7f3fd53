"""A stateful model test of everything that deletes, moves or copies records.

machine.py   the steps that hypothesis draws, on an embedded log
oracle.py    what the documentation allows and demands; it does no I/O
readers.py   the ways to read a topic
kafka.py     Kafka's writes, transactions and fetches, without a listener
disk.py      which records a directory holds, encrypted or not
store.py     a bucket with versioning and outages, for tiered topics
forks.py     what tiered storage owes to a snapshot of the disk
restores.py  restores from the bucket
runs.py      lets hypothesis draw runs, for pytest and campaign.py
world.py     virtual time, without threads and child processes

A run has up to 20 steps, each of which may advance the clock by up to eight days. Limits and sizes have their
default or a very small value. About half of the batches are in Kafka's encoding, and most runs interleave the
transactions of three producers. Two in five runs tier topics; they kill the node after an upload, a stub, its
entry or a deletion, make the store fail or its credentials expire, delay and repeat PUTs, run copies of
the disk, and roll back to snapshots. Every restart is a start from disk.

    after each step    Each missing record needs a documented reason, and reappears only when a compaction is
                       undone. Readers get only committed records before the last stable offset. An aborted
                       range is forgotten only if no file holds its records. read() of each offset gives the
                       consumer's record, or the error that says why there is none. The pages of read_many(),
                       and the cursors of a read of all partitions, skip gaps and nothing else.
    in some steps      A reverse consumer, a group, a queue, tables and each backup agree with a consumer.
    after 21 idle s    Records beyond a limit are unreadable. No file or object version, even when decrypted,
                       holds a redacted record, a reclaimed topic or a record under a retired key.
    after a rollback   Each object that the snapshot lists is there, or refilled from its successors, unless
                       an owner has erased it or its time has passed. A copy deletes nothing.
    after a restore    From any manifest or backup, whole or by topic, each acknowledged record is restored or
                       reported as missing, and no redacted or aborted one returns.
    after a prune      The remaining backups restore, and their location holds no other record.

The model has one node, so it covers neither replication nor disk faults. It does not notice if a record that
is due for deletion is deleted before its segment is sealed.
"""
