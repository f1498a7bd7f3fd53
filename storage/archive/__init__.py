"""The archive: older records of single topics, in files of their own.

The log holds all topics, so a record that no one needs any more stays as long as its neighbours are needed.
When that costs too much, or when a topic keeps only the newest record of each key, its older records are
written once more: into archive files, which hold nothing else. From then on they are read from there, and the
log's segments can go when no other topic needs them.

    order.py          what is to be condensed, and what came of it
    source.py         all older records of a topic, wherever they are
    newest.py         which of them are the newest of their keys, in bounded memory
    condense.py       writes them; a process of its own, at any node that holds them
    merging.py        merges small batches, and splits them again
    comparison.py     what another node checks before it takes the result for its own records

    archived_topic.py which files hold a topic: the same on all nodes, by entries of the log
    archive.py        Archive: finds a batch by its offset in the files that are here
    batch_file.py     a file with batches, and the view that says where each of them is

An archive file is named by a sum over its bytes. So a file of that name is the right one, whoever made it, or
it is damaged. Nodes copy it from each other as they do to repair a segment.
"""
