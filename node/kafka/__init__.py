"""The Kafka listener: existing Kafka clients use the same log as native ones.

    front.py         KafkaListener: the ports, and the limits on all connections together
    connection.py    KafkaConnection: frames in, responses out, in order
    call.py          KafkaCall: one request, as a handler sees it
    apis.py          the table of API keys: versions, permission and handler of each
    brokers.py       the cluster as Kafka clients see it: brokers, leader, ids
    batches.py       checks a produced batch; frames stored batches for Fetch
    time_index.py    finds records by their timestamp
    topic_configs.py Kafka's topic configs, and the topic settings that they stand for
    sasl.py          PLAIN and SCRAM
    codec/           requests from bytes, responses to bytes, error codes
    handlers/        one file per area; they translate, and leave decisions to the services

The Raft leader leads every partition and coordinates every group. Any node serves Fetch. A follower forwards
no Produce and no group request: their order on one connection is what idempotence and rebalances rest on.

An unknown outcome never becomes a definite error. Transactions and KIP-848 are not served.
Nothing here is imported unless `kafka.listen` is set.
"""
