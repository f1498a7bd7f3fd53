"""A segment's lifecycle, and that of the log's directory. storage/__init__.py has the order of the steps.

    spare.py              the next segment, preallocated
    active_segment.py     the last segment, which takes appends
    sealed_segments.py    the others, opened on first use
    derived_files.py      their offset indexes and snapshots
    quarantine.py         corrupt sealed files, until they are repaired

The directory as a whole:

    segment_directory.py  lists its files
    opening.py            opens it, with the options of log_options.py
    recovery.py           opens the last segment; scan.py finds that segment's end
    installation.py       replaces the log with a snapshot
"""
