"""Tables: the newest value of each key of a topic, kept in the program.

AsyncTable -> TableFollower -> Store: MemoryStore | FileStore
"""
