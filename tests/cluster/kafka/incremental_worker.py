"""An exactly-once loop with `group.protocol=consumer`: `incremental_worker.py NAME SERVERS JOURNAL`.

It copies INPUT to OUTPUT until SIGTERM. It appends each change of its partitions to JOURNAL, which all
workers share.
"""

import signal
import sys
import threading

import confluent_kafka

INPUT, OUTPUT, GROUP = "input", "output", "workers"


def retried(call, *arguments):
    while True:
        try:
            return call(*arguments)
        except confluent_kafka.KafkaException as failure:
            if not failure.args[0].retriable():
                raise


def work(name, servers, journal):
    def noting(event):
        return lambda _, places: journal.write(
            f"{name} {event} {' '.join(str(x.partition) for x in places)}\n"
        )

    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    common = {"bootstrap.servers": servers, "reconnect.backoff.max.ms": 500, "log_level": 0}
    producer = confluent_kafka.Producer(common | {"transactional.id": name, "transaction.timeout.ms": 10_000})
    retried(producer.init_transactions)
    group = {"group.id": GROUP, "group.protocol": "consumer", "auto.offset.reset": "earliest"}
    consumer = confluent_kafka.Consumer(common | group | {"enable.auto.commit": False})
    consumer.subscribe(
        [INPUT], on_assign=noting("takes"), on_revoke=noting("revokes"), on_lost=noting("loses")
    )
    while not stopping.is_set():
        if (message := consumer.poll(0.1)) is None:  # consume() could revoke a partition of its own results
            continue
        assert message.error() is None, message.error()
        place = confluent_kafka.TopicPartition(INPUT, message.partition(), message.offset())
        producer.begin_transaction()
        try:
            producer.produce(OUTPUT, message.value(), partition=place.partition)
            after = confluent_kafka.TopicPartition(INPUT, place.partition, place.offset + 1)
            retried(producer.send_offsets_to_transaction, [after], consumer.consumer_group_metadata())
            retried(producer.commit_transaction)
        except confluent_kafka.KafkaException as failure:
            if not failure.args[0].txn_requires_abort():
                raise
            retried(producer.abort_transaction)
            consumer.seek(place)
    consumer.close()


if __name__ == "__main__":
    with open(sys.argv[3], "a", buffering=1) as shared:
        work(sys.argv[1], sys.argv[2], shared)
