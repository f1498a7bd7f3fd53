"""The key index: at which offsets of a topic a key can be. It is derived data, which each node builds itself.

It only names candidates, and the usual read verifies each. So an entry of a deleted record, or of another key
with the same hash, costs time and changes no result. A missing entry would change one. Therefore:

- The index knows which offsets it covers, and a search first scans those that it lacks.
- Whatever may lack entries is discarded: a file that is corrupt or is from another history of the log, and
  everything from before an undone compaction or under another encryption key.

A topic has an index from its first read by key, and only on the nodes that have served one.

    hashing.py      the hashes of keys
    scanning.py     reads stored batches, and makes their entries
    topic_index.py  one topic's index: extends it, and finds a key's candidates
    file_store.py   writes and deletes the files
    upkeep.py       the background work: follows new records, merges files, and erases entries
    indexes.py      the indexes of all topics

storage/keys/ has the data structures. service/key_search.py turns candidates into records.
"""
