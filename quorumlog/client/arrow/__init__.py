"""Reads a bounded range of a topic as Arrow record batches, with exactly one row for each record.

    ranges.py       fixes the offsets of a scan, divides them, and fetches their records
    options.py      a scan's options
    shapes.py       the types of JSON values: how they are inferred, and which values fit them
    arrays.py       builds the Arrow array of a shape
    bulk.py         parses values in bulk, wherever that provably equals parsing each by itself
    json_parser.py  parses values by either way, and infers their fields
    advice.py       the options with which a bad value could be read
    columns.py      turns records into a record batch
    omissions.py    what a read has left out
    stream.py       stops native readers before the interpreter exits
    scan.py         AsyncScan, Scan and Split

pyarrow is optional, so the modules from shapes.py to columns.py are imported only when a scan is created.
"""
