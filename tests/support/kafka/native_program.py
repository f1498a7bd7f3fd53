"""Reads a topic in each possible way, and prints the records: `native_program.py SERVERS TOPIC`."""

import json
import sys

from quorumlog.client import Client


def texts(records):
    return [[each.key.decode(), each.value.decode()] for each in records]


def main(servers, topic):
    with Client(servers) as client:
        with client.consumer(topic, auto_offset_reset="earliest", end="latest") as consumer:
            found = {"consumer": texts(consumer)}
        with client.consumer(topic, reverse=True) as consumer:
            found["reverse"] = texts(consumer)
        with client.queue(topic, group=topic) as queue:
            found["queue"] = []
            for _ in found["consumer"]:
                job = next(queue)
                found["queue"] += texts([job.record])
                job.ack_nowait()
        with client.table(topic) as table:
            found["table"] = {key: table.get(key.encode()).decode() for key, _ in found["consumer"]}
        found["group"] = client.describe_group("kafka").kind
    print(json.dumps(found))


if __name__ == "__main__":
    main(*sys.argv[1:])
