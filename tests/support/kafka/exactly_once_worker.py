"""A consume-transform-produce loop: `exactly_once_worker.py confluent|aiokafka SERVERS`.

It copies INPUT to OUTPUT in upper case, partition by partition. After each step of a transaction it prints
the step's name and waits for a line, so that a test can place its faults. At the end of stdin it runs freely.
"""

import asyncio
import sys

import aiokafka
import confluent_kafka

INPUT, OUTPUT, NAME = "input", "output", "worker"  # NAME: of the group, its static member and the producer
RECORDS_MAX = 20  # per transaction
PRODUCED, SENT_OFFSETS, COMMITTED = "produced", "sent offsets", "committed"


def report(step):
    print(step, flush=True)
    sys.stdin.readline()


def with_confluent(servers):
    common = {"bootstrap.servers": servers, "reconnect.backoff.max.ms": 500}
    producer = confluent_kafka.Producer(common | {"transactional.id": NAME})
    retried(producer.init_transactions)  # first, so that the offsets of the previous instance are settled
    group = {"group.id": NAME, "group.instance.id": NAME, "auto.offset.reset": "earliest"}
    consumer = confluent_kafka.Consumer(
        common | group | {"enable.auto.commit": False, "isolation.level": "read_committed"}
    )
    consumer.subscribe([INPUT])
    while True:
        if not (messages := consumer.consume(RECORDS_MAX, 0.1)):
            continue
        producer.begin_transaction()
        try:
            for message in messages:
                assert message.error() is None, message.error()
                producer.produce(OUTPUT, message.value().upper(), partition=message.partition())
            producer.flush()
            report(PRODUCED)
            positions = consumer.position(consumer.assignment())
            retried(producer.send_offsets_to_transaction, positions, consumer.consumer_group_metadata())
            report(SENT_OFFSETS)
            retried(producer.commit_transaction)
            report(COMMITTED)
        except confluent_kafka.KafkaException as failure:
            if not failure.args[0].txn_requires_abort():
                raise
            retried(producer.abort_transaction)
            for each in consumer.committed(consumer.assignment()):  # an abort does not rewind the consumer
                each.offset = max(each.offset, 0)
                consumer.seek(each)


def retried(call, *arguments):
    while True:
        try:
            return call(*arguments)
        except confluent_kafka.KafkaException as failure:
            if not failure.args[0].retriable():
                raise


async def with_aiokafka(servers):
    group = {"group_id": NAME, "group_instance_id": NAME, "auto_offset_reset": "earliest"}
    async with (
        # First: aiokafka does not ask for stable offsets, so the previous transaction must have ended.
        aiokafka.AIOKafkaProducer(bootstrap_servers=servers, transactional_id=NAME) as producer,
        aiokafka.AIOKafkaConsumer(
            INPUT,
            bootstrap_servers=servers,
            enable_auto_commit=False,
            isolation_level="read_committed",
            **group,
        ) as consumer,
    ):
        while True:
            if not (fetched := await consumer.getmany(timeout_ms=100, max_records=RECORDS_MAX)):
                continue
            async with producer.transaction():
                sent = [
                    await producer.send(OUTPUT, record.value.upper(), partition=record.partition)
                    for records in fetched.values()
                    for record in records
                ]
                await asyncio.gather(*sent)
                await asyncio.to_thread(report, PRODUCED)
                offsets = {partition: records[-1].offset + 1 for partition, records in fetched.items()}
                await producer.send_offsets_to_transaction(offsets, NAME)
                await asyncio.to_thread(report, SENT_OFFSETS)
            await asyncio.to_thread(report, COMMITTED)


if __name__ == "__main__":
    if sys.argv[1] == "confluent":
        with_confluent(sys.argv[2])
    else:
        asyncio.run(with_aiokafka(sys.argv[2].split(",")))
