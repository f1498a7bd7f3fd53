"""Load: a program that writes to a simulated cluster all the time, and checks what it was promised."""

import asyncio

from quorumlog.client import AsyncClient
from tests.support.waiting import eventually

_PAUSE_S = 0.01


class Load:
    """Writes numbered records to a new topic, with several in flight, until finish()."""

    def __init__(self, cluster, node_ids=(), **options):
        self.topic = cluster.topic()
        self._cluster, self._deliveries, self._is_finishing = cluster, [], False
        servers = [cluster.address(each) for each in node_ids or cluster.node_ids]
        self._task = cluster.begin(self._write(AsyncClient(servers, **options)))
        self.wait_for_more()

    async def _write(self, client):
        async with client, client.producer() as producer:
            while not self._is_finishing:
                self._deliveries.append(await producer.submit(self.topic, b"%d" % len(self._deliveries)))
                await asyncio.sleep(_PAUSE_S)
            return [await each for each in self._deliveries]

    def wait_for_more(self, count=10):
        """Wait until so many records that are sent from now on have an outcome."""
        last = len(self._deliveries) + count
        eventually(lambda: self._task.done() or self._is_done(last), "the writes continue")

    def _is_done(self, number):
        return number < len(self._deliveries) and self._deliveries[number].done

    def finish(self, node_ids=()):
        """Stop. These nodes, or all, must have each record once, in order, and at its acknowledged offset."""
        self._is_finishing = True
        eventually(self._task.done, "all records are acknowledged")
        promised = [(each.offset, b"%d" % number) for number, each in enumerate(self._task.result())]
        client = self._cluster.client()
        for node_id in node_ids or self._cluster.node_ids:
            with client.consumer(self.topic, end="latest", from_node=node_id) as consumer:
                assert [(each.offset, each.value) for each in consumer] == promised
