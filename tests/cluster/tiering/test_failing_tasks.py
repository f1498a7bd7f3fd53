"""Each long-lived task of a node fails once, in a cluster that uses them all."""

from contextlib import suppress
from pathlib import Path

import pytest
from confluent_kafka import Consumer

from quorumlog.proto.tasks import NodeDuty
from quorumlog.testing.kafka import KafkaCluster
from tests.support.keys import OLD, write_keys
from tests.support.tiered import value_of
from tests.support.waiting import UNIT_S, NeverHappened, eventually

COUNT = 300


class FailingCluster(KafkaCluster):
    async def _start(self, *node_ids):
        for node in self._nodes:
            node.entry_point = ["tests.support.failing_tasks"]
            node.environment["PYTHONPATH"] = str(Path(__file__).parents[3])
        await super()._start(*node_ids)


@pytest.mark.long
def test_every_task_is_reported_and_restarted(tmp_path, seaweed):
    settings = {"log.segment_bytes": "256KiB", "log.replay_bytes": "1B", "logging.audit_topic_bytes": "1MB"}
    settings["encryption.key_file"] = write_keys(tmp_path / "keys", OLD)
    with (
        seaweed.in_environment(seaweed.port),
        FailingCluster(tmp_path, settings=settings, tls=True) as cluster,
    ):
        client, alarms = cluster.client(), set()
        expected = {f"TASK_FAILED {duty}" for duty in NodeDuty}

        def collect_alarms():  # after each step, because an alarm clears after 30 s
            alarms.update(alarm for node in client.status().nodes for alarm in node.alarms if "TASK" in alarm)
            return alarms

        def is_uploaded():
            collect_alarms()
            tiered = client.describe_topic("events").tiered
            return tiered and tiered.remote_bytes > COUNT * 2000

        client.set_setting("tiering.bucket", f"s3://{seaweed.new_bucket()}")
        client.create_topic("events", local_retention_bytes="50KB")
        with client.producer() as producer:
            for number in range(COUNT):
                producer.send("events", value_of(number))
        collect_alarms()
        with client.queue("events", group="workers") as queue:
            assert next(iter(queue)).value == value_of(0)
        collect_alarms()
        config = {
            "bootstrap.servers": cluster.bootstrap_servers,
            "group.id": "g",
            "auto.offset.reset": "earliest",
        }
        config |= {"security.protocol": "ssl", "ssl.ca.location": cluster.tls.ca}
        config |= {"ssl.certificate.location": cluster.tls.cert, "ssl.key.location": cluster.tls.key}
        consumer = Consumer({name: str(value) for name, value in config.items()})
        try:
            consumer.subscribe(["events"])
            assert consumer.poll(30 * UNIT_S).value() == value_of(0)
        finally:
            consumer.close()
        eventually(is_uploaded, "the upload", units=90)
        with suppress(NeverHappened):  # the assertion shows which are missing
            eventually(lambda: collect_alarms() >= expected, "all alarms")
        assert alarms == expected
        eventually(lambda: not any(node.stale for node in client.status().nodes), "current reads")
        cluster.stop(cluster.wait_leader())
        with client.consumer("events", group="readers") as records:
            assert [records.getone().value for _ in range(COUNT)] == list(map(value_of, range(COUNT)))
