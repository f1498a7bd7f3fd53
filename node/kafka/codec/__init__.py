"""Kafka messages as dictionaries, by the field names of kio's message classes.

    schema.py   finds the classes, and describes their fields
    reader.py   bytes to a request. Never kio's own reader: it allocates by the counts on the wire
    writer.py   a response to bytes, through kio's writer
    errors.py   the error code for each reason

A request has the fields of its version only. A response may have those of all versions. Durations are
milliseconds.
"""
