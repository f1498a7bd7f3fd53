"""The catalogue: which file holds an offset or a time of a partition, and how large the partition is.

It is built from the directories of offset indexes and kept only in memory. Each file is read once, in small
steps: in the background, or earlier if a lookup needs the file. OffsetIndexSet combines its parts.

    extents.py    one partition's parts of a sequence of files
    segments.py   the extents in sealed segments
    archived.py   the extents in archive files

An unreadable file leaves a hole. Only the lookups that depend on that file fail.
"""
