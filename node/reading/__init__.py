"""The read path: from a topic and an offset to the bytes of a response. It is the same on every replica.

When a read may start:

    freshness.py       what makes a follower read fresh: session tokens, the read index, bounded staleness
    read_readiness.py  whether this node is up to date enough to serve reads at all
    tails.py           readers that wait at the end of a partition

What it returns:

    reader.py          selects the batches, through storage/offset_index_set.py; it has the rules for gaps
    selection.py       the batches that answer one read
    backlog.py         for a read of many partitions: whose turn it is, and the windows of the log to read
    run_encoder.py     turns a window into the columns of a fetch stream's response
    encoder.py         turns a selection into a response, on the event loop or in a thread
    excerpts.py        narrows a read of a few records down to parts of their batches
    batch_loader.py    reads, checks, decrypts and redacts the batches
    coalescing.py      reads neighbouring batches with one system call, and merges small ones
    conversion.py      converts batches for readers that need another form
    lookups.py         offsets by time, and the sizes of partitions
    last_records.py    the offset at which a partition's last N records begin
    traffic.py         counts each topic's traffic

Records in tiered storage:

    object_store.py    downloads pieces of remote files, and records failures
    remote_cache.py    serves readers from those pieces
"""
