"""Aliases for the modules that `quorumlog.client` had in earlier releases (docs/reference/compatibility.md).

This folder is on that package's `__path__`, so `describe.py` is imported as `quorumlog.client.describe`.
Beside the current modules, the aliases would outnumber them.
"""
