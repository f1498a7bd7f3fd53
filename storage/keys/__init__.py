"""The parts of a key index, which says at which offsets of a topic a key can be.

An entry is a 32-bit hash of a key, and a *position*: a partition and an offset in one number. It names no
file, so it stays valid when its record moves to the archive or the object store. Each part states which
positions it covers, and has an entry for every record with a key there. It may have more.

    spans.py      positions, and sets of their ranges
    part.py       what both kinds of part have, and the search in one
    pending.py    the newest entries, in memory
    key_file.py   sorted entries in a memory-mapped file
    merging.py    joins files, and leaves out the entries of deleted records

node/keys/ builds and uses them.
"""
