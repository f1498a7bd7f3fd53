"""Reads a bounded range of a topic as Arrow record batches, with exactly one row for each record.

    ranges.py       fixes the offsets of a scan, divides them, and fetches their records
    options.py      a scan's options
    shapes.py       the types of JSON values: how they are inferred, and which values fit them
    json_parser.py  parses values in bulk, wherever that provably equals parsing each by itself
    columns.py      turns records into a record batch
    stream.py       stops native readers before the interpreter exits
    scan.py         AsyncScan, Scan and Split

pyarrow is optional, so shapes.py, json_parser.py and columns.py are imported only when a scan is created.
"""
