"""send_frame(): writes the rows of an Arrow stream as JSON records, working on whole columns.

sources.py takes the rows from each library, and converts columns of Python objects with objects.py.
chunks.py cuts the rows into chunks of a few megabytes, and encodes them with json_rows.py and times.py.
batches.py divides a chunk among the partitions. write.py buffers each chunk whole, so the rows that were sent
are always a prefix of the frame. Only write.py can be imported without pyarrow.
"""
