"""Reads by offset: read() and read_many(), which need no consumer.

    paging.py   a read's checked arguments, and the page that it collects
    reader.py   requests the records from a replica with Records/Consume, and names the errors

The node decides which records a read returns, as it does for any caller of that method.
"""
