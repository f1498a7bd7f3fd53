"""The archive: per-topic files that hold older records.

All topics share the log, so an obsolete record is retained as long as its segment is needed. When that wastes
too much space, or when a topic is compacted, the topic's older records are rewritten into
archive files. Reads then use those files, and the segments can be deleted once no other topic needs them.

    request.py        a rewrite request and its result
    source.py         reads a topic's older records from archive files and segments
    newest.py         finds the newest record of each key, in bounded memory
    rewrite.py        rewrites the records, in a separate process on any node that holds them
    merging.py        merges small batches, and splits them again
    rewrite_check.py  verifies the result before another node uses it in place of its own records
    upload.py         uploads a file to the object store, in the same process

    archive.py        Archive: finds a batch by offset in the local files

An archive file is named after the hash of its content, so a file with that name is either correct or corrupt,
whichever node wrote it. Nodes copy archive files from each other as they do to repair a segment.
"""
