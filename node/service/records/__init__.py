"""The Records service: records in and out, for gRPC callers that know nothing of batches.

It only converts. Grants, quotas, limits, routing, deduplication and consistency are those of the Log service.

    produce.py      Produce and ProduceStream
    packing.py      records to batches
    sequencing.py   safe retries, as transactions of an idempotent producer
    consume.py      Consume and ConsumeStream
    start.py        where a read starts
    cursor.py       a read's position as text
    pager.py        the next records of one or all partitions
    immediate.py    the selection for a read that has nothing to wait for
    unpacking.py    batches to records
"""
