"""The Records service: records in and out, for gRPC callers that know nothing of batches.

It only converts. Grants, quotas, limits, routing, deduplication and consistency are those of the Log service.

    produce.py          Produce: admits a request or a group, and routes it to the leader
    produce_stream.py   ProduceStream
    grouping.py         which requests of a stream may be replicated together
    delivery.py         repeats a stream's group through refusals and leader changes
    appender.py         on the leader: a group to a proposal
    conditional.py      the records and the condition of a conditional append
    packing.py          records to batches
    sequencing.py       safe retries, as transactions of an idempotent producer
    chains.py           keeps a producer's other attempts from overtaking its group
    positions.py        offsets to responses
    consume.py          Consume and ConsumeStream
    start.py            where a read starts
    cursor.py           a read's position as text
    pager.py            the next records of one or all partitions
    key_pager.py        the next records of one key
    log_order.py        the order of a whole-topic stream's pages
    immediate.py        the selection for a read that has nothing to wait for
    unpacking.py        batches to records
"""
