"""Decodes and encodes Kafka messages as dictionaries, using the schemas of the kio library.

    schema.py   finds the classes, and describes their fields
    reader.py   decodes requests; kio's reader is not used, because it trusts the lengths on the wire
    writer.py   encodes responses with kio's writer
    errors.py   the error code for each reason

A decoded request has only the fields of its API version. A handler may return the response fields of all
versions; those that the client's version lacks are not sent. Durations are in milliseconds.
"""
