"""Kafka's record batches (message format 2), which the log stores as encoding 2.

    records.py      the layout of a batch: decode, encode, filter
    validation.py   checks a produced batch
    compression.py  gzip, snappy, lz4 and zstd as Kafka clients write them

batch.py dispatches to this package by encoding. The Kafka protocol itself is in node/kafka.
"""
