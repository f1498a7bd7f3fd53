"""Kafka clients that log in."""

from __future__ import annotations

from confluent_kafka import KafkaException, Producer

from tests.support.waiting import UNIT_S, eventually

PASSWORD, WAIT_S = "correct-horse-battery", 20 * UNIT_S
MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]


def send(producer, topic, value=b"value"):
    """Return the error code of one write, or None."""
    outcomes = []
    try:
        producer.produce(topic, value, on_delivery=lambda error, _: outcomes.append(error and error.code()))
    except KafkaException as error:  # the topic's metadata has arrived first, with the error
        return error.args[0].code()
    assert producer.flush(WAIT_S) == 0
    return outcomes[0]


def first_error(config):
    """Return the error of a client that cannot connect."""
    errors = []
    producer = Producer(config | {"error_cb": errors.append})
    eventually(lambda: producer.poll(0.05) is not None and errors, "the client reports an error")
    return errors[0]
