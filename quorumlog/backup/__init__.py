"""Point-in-time backups of a cluster, and restores from them.

    backups/<id>.json       the index of one backup: the list of its files
    files/<sum>.data        records of one topic, in the archive file format; later backups reuse them
    files/<sum>.state       the snapshot: topics, groups and their offsets, producers, quotas
    unfinished/<cluster id>.json   the files that an interrupted backup has finished
    rotation/<cluster id>   which reused file the next backup verifies first
    suspect/<sum>.data      empty: `backup verify` found that file corrupt, so the next backup checks it
    locks/                  the backups and the prune that are running

    target.py            the storage: a directory, or a bucket of an S3-compatible store
    index.py             Backup, and its JSON
    catalogue.py         finds the backups in a target
    maker.py             creates a backup from a source:
    cluster_reader.py      a running cluster
    directory_reader.py    the data directory of a stopped node
    pruner.py            deletes old backups
    lock.py              prevents pruning during a backup
    record_files.py      reads the files of a backup
    expiry.py            stops a restore whose records would expire at once
    checker.py           verifies a backup
    restorer.py          creates the data directory of a node, or a temporary one to inspect a backup
    tiered_restorer.py   for such a restore, puts the records of tiered topics into the bucket
    bucket_source.py     presents the bucket of tiered storage as a backup
    manifest_choice.py   chooses the manifest for that
    object_repairer.py   refills lost objects of tiered storage
    topic_restorer.py    writes one topic into a running cluster
    __main__.py          the process behind `quorumlog backup` and `quorumlog restore`, so that the CLI
                         does not import the server

A backup first reads a snapshot, which gives the end offset of every partition, and then the records up to
those offsets. It therefore shows the cluster at the snapshot's entry, however long reading takes, except for
records redacted in the meantime. A lease on the leader postpones retention and compaction.

A restored cluster gets a new cluster id. Its counters start far above the old cluster's, so topic ids,
producer ids and fencing tokens that were issued after the backup are never reused.
"""
