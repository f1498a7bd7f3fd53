"""The catalogue: which file holds an offset or a time of a partition, and how large the partition is.

It is built from the partition lists in the offset indexes, and kept only in memory. Each file is read once:
in the background, or earlier if a lookup needs it. OffsetIndexSet queries it.

    extents.py    the range of one partition's offsets (an extent) that each file holds
    segments.py   the extents in sealed segments
    archived.py   the extents in archive files

If a file is unreadable, only the lookups that depend on that file fail.
"""
