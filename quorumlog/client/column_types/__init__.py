"""The Arrow types that send_frame(), scan() and `quorumlog export` support, and their forms in JSON.

One rule holds in both directions: a value stays equal, or it is refused with its column's name. Arrow's own
conversions wrap around, round and drop time zones, so they are used only where their result is checked.

    table.py      the one table of supported types
    to_json.py    writes a column of each type as JSON
    from_json.py  converts one JSON value to each type
    nesting.py    takes lists, structs, maps and encoded arrays apart
    names.py      parses the names of types, such as "list<timestamp[ms, tz=UTC]>"
    parquet.py    finds and replaces the types that pyarrow cannot write to Parquet

All of these modules need pyarrow.
"""
