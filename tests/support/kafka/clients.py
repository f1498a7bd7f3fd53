"""Each real Kafka client as a producer and a consumer, with its default settings.

    produce(servers, topic, records, idempotent)   sends keys and values; raises unless all are acknowledged
    consume(servers, topic, read, stop)            appends values to `read` until `stop` is set, then closes

The consumers are in the group GROUP, start at the earliest offset, and commit automatically.
"""

from __future__ import annotations

import asyncio
import shutil
import subprocess
import threading
from contextlib import closing

import aiokafka
import confluent_kafka
import kafka
import pytest
from faststream.kafka import KafkaBroker

from tests.support.waiting import UNIT_S

GROUP = "readers"
TIMEOUT_S = 30 * UNIT_S


class Confluent:
    protocol = "classic"

    def produce(self, servers, topic, records, idempotent):
        errors = []
        producer = confluent_kafka.Producer({"bootstrap.servers": servers, "enable.idempotence": idempotent})
        for key, value in records:
            producer.produce(topic, value, key, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(TIMEOUT_S) == 0
        assert set(errors) == {None}

    def consume(self, servers, topic, read, stop):
        settings = {"bootstrap.servers": servers, "group.id": GROUP, "auto.offset.reset": "earliest"}
        with closing(confluent_kafka.Consumer(settings | {"group.protocol": self.protocol})) as consumer:
            consumer.subscribe([topic])
            while not stop.is_set():
                for message in consumer.consume(100, 0.05):
                    assert message.error() is None
                    read.append(message.value())


class ConfluentIncremental(Confluent):
    protocol = "consumer"


class KafkaPython:
    def produce(self, servers, topic, records, idempotent):
        with kafka.KafkaProducer(bootstrap_servers=servers, enable_idempotence=idempotent) as producer:
            for sent in [producer.send(topic, value, key) for key, value in records]:
                sent.get(TIMEOUT_S)

    def consume(self, servers, topic, read, stop):
        settings = {"bootstrap_servers": servers, "group_id": GROUP, "auto_offset_reset": "earliest"}
        with kafka.KafkaConsumer(topic, **settings) as consumer:
            while not stop.is_set():
                read += [record.value for records in consumer.poll(50).values() for record in records]


class _Asynchronous:
    def produce(self, servers, topic, records, idempotent):
        asyncio.run(self._produce(servers.split(","), topic, _in_thread(records), idempotent))

    def consume(self, servers, topic, read, stop):
        asyncio.run(self._consume(servers.split(","), topic, read, stop))


async def _in_thread(records):
    while record := await asyncio.to_thread(next, records, None):
        yield record


class Aiokafka(_Asynchronous):
    async def _produce(self, servers, topic, records, idempotent):
        async with aiokafka.AIOKafkaProducer(
            bootstrap_servers=servers, enable_idempotence=idempotent
        ) as made:
            await asyncio.gather(*[await made.send(topic, value, key) async for key, value in records])

    async def _consume(self, servers, topic, read, stop):
        settings = {"bootstrap_servers": servers, "group_id": GROUP, "auto_offset_reset": "earliest"}
        async with aiokafka.AIOKafkaConsumer(topic, **settings) as consumer:
            while not stop.is_set():
                fetched = await consumer.getmany(timeout_ms=50)
                read += [record.value for records in fetched.values() for record in records]


class FastStream(_Asynchronous):
    async def _produce(self, servers, topic, records, idempotent):
        async with KafkaBroker(servers, enable_idempotence=idempotent, logger=None) as broker:
            async for key, value in records:
                await broker.publish(value, topic, key=key)

    async def _consume(self, servers, topic, read, stop):
        broker = KafkaBroker(servers, logger=None)

        @broker.subscriber(topic, group_id=GROUP, auto_offset_reset="earliest")
        async def handle(value: bytes):
            read.append(value)

        async with broker:
            await broker.start()
            await asyncio.to_thread(stop.wait)


class Kcat:
    def __init__(self):
        if shutil.which("kcat") is None:
            pytest.skip("kcat is not installed")

    def produce(self, servers, topic, records, idempotent):
        command = ["kcat", "-P", "-b", servers, "-t", topic, "-K=", f"-Xenable.idempotence={idempotent}"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0) as process:
            try:
                for key, value in records:
                    process.stdin.write(b"%s=%s\n" % (key, value))
                process.stdin.close()
                assert process.wait(TIMEOUT_S) == 0
            finally:
                process.kill()

    def consume(self, servers, topic, read, stop):
        command = ["kcat", "-b", servers, "-G", GROUP, "-u", "-Xauto.offset.reset=earliest"]
        with subprocess.Popen([*command, topic], stdout=subprocess.PIPE) as process:
            reader = threading.Thread(target=lambda: [read.append(line[:-1]) for line in process.stdout])
            reader.start()
            try:
                stop.wait()
                process.terminate()
                assert process.wait(TIMEOUT_S) == 0
            finally:
                process.kill()
                reader.join()


def described(client):
    return client.describe_group(GROUP, consistency="linearizable")


def committed(client):
    return {each.partition: each.offset or 0 for each in described(client).partitions}
