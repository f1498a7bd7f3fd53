"""Reads by offset and by key, which use the node's Records service instead of a consumer's fetches.

    paging.py        a read's checked arguments, and the page that a read by offset collects
    beginnings.py    when the reads by offset began, to tell whether they have missed a tombstone
    key_paging.py    the same for a read by key
    key_position.py  where a read by key continues
    reader.py        requests the records from a replica with Records/Consume, and names the errors
    key_stream.py    follows a key with Records/ConsumeStream
    key_source.py    fetches a key's records between a consumer's start and end
    key_consumer.py  AsyncKeyConsumer, which hands them to the application

The node decides which records a read returns, as it does for any caller of that service.
"""
