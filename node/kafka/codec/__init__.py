"""Kafka messages as dictionaries, by the field names of kio's message classes.

    schema.py   finds the classes, and describes their fields
    reader.py   decodes requests; kio's reader is not used, because it trusts the lengths on the wire
    writer.py   encodes responses with kio's writer
    errors.py   the error code for each reason

A request has the fields of its version only. A response may have those of all versions. Durations are
milliseconds.
"""
