"""Conditions on commands.

guards.py       checks them: a topic exists, a partition ends at an offset, a key is unchanged
recent_keys.py  the keys that were appended lately, for the last of these
"""
