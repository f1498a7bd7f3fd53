"""Guards: the preconditions of conditional writes.

guards.py       checks them: a topic exists, a partition ends at an offset, a key is unchanged
recent_keys.py  the recently appended keys, for guards on keys
"""
