"""The state of archive files and redactions.

Redactions depends on Archives, which depends on Topics.
"""
