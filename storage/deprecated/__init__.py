"""Aliases for the modules that `quorumlog.storage` had in earlier releases.

This folder is on that package's `__path__`, so `frame.py` is imported as `quorumlog.storage.frame`.
Beside the current modules, the aliases would outnumber them.
"""
