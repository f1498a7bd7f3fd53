"""Tiered storage: a topic's older archive files move to a bucket, which then holds their only copy.

No cluster can tell whether its disks were copied or rolled back, so deleting follows five rules.

1. It needs ownership, which a start from disk loses (ownership.py).
2. It is late, except for a redaction, a key retirement or a purge (ledger.py, sweeper.py).
3. It needs proof that this cluster's own history released the object. Being unlisted is no proof.
4. The bucket describes itself, in a manifest that precedes every upload and deletion (keeper.py).
5. A node that does not see the cluster's bucket uploads nothing (bucket_check.py).

On every node:

    bucket_check.py     proves that this node sees the cluster's bucket
    monitor.py          figures and alarms

On the leader, driven by the cleaner:

    custody.py          runs the next five, for one term and bucket
    keeper.py           writes the manifests, and reads those of other clusters
    content.py          derives a manifest from the state
    inventory.py        compares a listing of the bucket with the topics' files
    sweeper.py          deletes and erases objects
    repairs.py          refills lost objects, or declares gaps
    bucket_setting.py   tests a new bucket, and leaves the old one

node/cleaner plans the uploads, and node/reading reads the objects. storage/tiering has what child processes
and restores need.
"""
