"""The Kafka listener: existing Kafka clients use the same log as native ones.

    listener.py      the ports, and the limits across all connections
    connection.py    reads requests, and sends responses in order
    connection_state.py, quota_mute.py   how a connection ends, and pauses for its quotas
    produce_request.py, produce_response.py   the layouts of Produce, which are read and written by hand
    produce_joining.py lets the Produce requests that wait on a connection share a call
    produce_stream.py reads a large Produce request while it arrives
    refused_sequences.py keeps a retriable error from becoming a sequence error in the next batch
    forwarder.py     forwards writes with acks=0 to the leader
    call.py          one request, as its handler sees it
    apis.py          the table of API keys: versions, permission and handler of each
    brokers.py       the cluster as Kafka clients see it: brokers, leader, ids
    referrals.py     which broker a node names as the leader, above all when it knows none
    address_book.py  the other members' Kafka addresses
    fetched_topic.py the partitions of a Fetch, and which of them have changed
    stored_batches.py selects and reads the batches that a Fetch sends as they are
    batches.py       converts all other batches for Fetch
    fetch_response.py encodes the response to a Fetch
    time_index.py    finds records by their timestamp
    topic_configs.py maps Kafka's topic configs to topic settings
    patterns.py      regular expressions, as in subscriptions
    unserved.py      logs the features that clients miss
    sasl.py          PLAIN and SCRAM
    codec/           decodes requests, encodes responses, maps error codes
    handlers/        one file per area; they translate requests, and the services decide

The Raft leader leads every partition and coordinates every group. Any node serves Fetch. A follower refuses
group requests and acknowledged writes, because rebalances and idempotence depend on their order on one
connection.

An unknown outcome never becomes a definite error. This package is imported only if `kafka.listen` is set.
"""
