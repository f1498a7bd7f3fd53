"""KafkaCluster: a LocalCluster whose nodes serve Kafka clients."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from quorumlog.client import QuorumlogError
from quorumlog.local.observer import SETTLED_S
from quorumlog.testing.cluster import LocalCluster


class KafkaCluster(LocalCluster):
    """Local node processes with a Kafka listener each. They create a topic when a Kafka client asks for it.

        def test_failover(quorumlog_kafka_cluster):
            producer = Producer({"bootstrap.servers": quorumlog_kafka_cluster.bootstrap_servers})
            producer.produce("orders", b"before")
            quorumlog_kafka_cluster.kill(quorumlog_kafka_cluster.wait_leader())
            producer.produce("orders", b"after")
            assert producer.flush(10) == 0

    The faults and the native clients are those of LocalCluster.
    """

    def __init__(self, directory: Path | str, count: int = 3) -> None:
        super().__init__(directory, count, kafka=True)

    @property
    def bootstrap_servers(self) -> str:
        """The Kafka addresses of all nodes, for `bootstrap.servers`."""
        return ",".join(map(self.kafka_address, self.node_ids))

    def kafka_address(self, node_id: str) -> str:
        """Return the Kafka address of one node."""
        return self._nodes[node_id].addresses.kafka

    def reset(self) -> None:
        """Undo all faults, and delete all topics and all groups without members."""
        super().reset()
        self._thread.run(self._empty())

    async def _empty(self) -> None:
        client = self._observing().client
        await self._caught_up(SETTLED_S)
        await self._delete([topic.name for topic in await client.list_topics()])
        for group in await client.list_groups():
            with suppress(QuorumlogError):  # a consumer that was not closed stays until its session expires
                await client.delete_group(group.name)
