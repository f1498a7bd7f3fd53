"""Backups of a cluster, as of one moment; and new clusters that begin with one.

    backups/<id>.json       one backup: which files it consists of
    files/<sum>.data        records of one topic, in the archive's format; a later backup uses them again
    files/<sum>.state       everything else: topics, groups and their offsets, producers, quotas
    unfinished/<birth id>.json   the files that an interrupted backup has finished
    rotation/<birth id>     which reused file is reread next
    locks/                  the backups and the prune that are running

    target.py            where the files are: a directory, or a bucket of an S3-compatible store
    index.py             Backup, and its JSON
    catalogue.py         finds the backups in a target
    maker.py             makes one, from a source:
    cluster_reader.py      a running cluster
    directory_reader.py    the data directory of a node that does not run
    memory_files.py      holds a file on its way to or from the target
    rotation.py          chooses the reused files to reread
    pruner.py            deletes old ones
    lock.py              keeps backups and a prune apart
    checker.py           reads one from end to end
    restorer.py          makes the data directory of a node, or a temporary one to inspect a backup
    topic_restorer.py    writes one topic into a running cluster
    __main__.py          the process behind `quorumlog backup` and `quorumlog restore`: their command imports
                         no server

The state is read first, from one node as of one entry. It says how far each partition reached; the records up
to there are read after it. So a backup shows the cluster as it was at that entry, however long reading takes,
less records that were redacted meanwhile. A lease on the leader postpones retention and compaction.

A restored cluster has an id of its own. It counts on far above the old one: what the old one gave out later
(ids of topics and producers, stamps that fence databases) is never given out again.
"""
