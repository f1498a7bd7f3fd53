"""The catalogue: which file holds an offset or a time of a partition, and how large the partition is.

It is built from the partition lists in the offset indexes, and kept only in memory. Each file is read once:
in the background, or earlier if a lookup needs it. OffsetIndexSet queries it.

    extents.py         the range of one partition's offsets (an extent) that each file holds
    segments.py        the extents in sealed segments
    archived.py        the extents in archive files
    archived_topic.py  the list of a topic's archive files, replicated through the log
    batch_file.py      a file of batches with its offset index
    located.py         a lookup's result: batches and their files

If a file is unreadable, only the lookups that depend on that file fail.
"""
