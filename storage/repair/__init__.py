"""Verifies sealed files, and takes in copies of those that are corrupt or missing.

    check.py     verifies a sealed file against its neighbours
    copy.py      replaces a corrupt sealed file with a peer's copy
    backfill.py  adds older segments from a peer

raft/maintenance decides when to verify, and fetches the copies.
"""
