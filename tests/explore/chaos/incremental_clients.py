"""Members of a group with Kafka's consumer protocol (KIP-848), which chaos and the simulation share.

They are correct clients on a bad network: they lose responses, are slow to take and revoke partitions, leave,
restart as static members, and die. They share one process, and so can check these rules themselves:

- No member takes a partition that another one owns, unless the other's session may have expired.
- A new owner reads an offset that is no lower than the last acknowledged commit.
- A member is fenced only if its session may have expired.
- In the end, a single member gets all partitions.
"""

from __future__ import annotations

import asyncio
import itertools
import math
from collections import Counter
from contextlib import suppress

from quorumlog.client import QuorumlogError
from tests.support.kafka import wire

GROUP = TOPIC = "incremental"
PARTITIONS = 5
_BACKOFF_S = 0.05
_UNREACHABLE = OSError, EOFError
_EVICTED = {"unknown_member_id", "group_id_not_found"}
_RETRIED = {"not_coordinator", "coordinator_not_available", "coordinator_load_in_progress"}
_RETRIED |= {"unreleased_instance_id", "unsupported_version"}  # a predecessor has died; a low feature level


class IncrementalGroup:
    """`clients` is a transactional_clients.Clients. No session expires within `safe_s` of a heartbeat."""

    def __init__(self, clients, dice, safe_s):
        self.clients, self.dice, self.safe_s = clients, dice, safe_s
        self.problems, self.counts = [], Counter()
        self.members, self.committed = [], Counter()
        self.outcomes = Counter()  # of the members' calls; it explains why a group makes no progress
        self._numbers = itertools.count()

    async def create_topic(self, client):
        while True:
            with suppress(QuorumlogError):
                return await client.ensure_topic(TOPIC, PARTITIONS)
            await asyncio.sleep(0.5)

    async def work(self, instance_id=None, *, awaits_assignment=False):
        """Run one member after the other, until cancelled.

        A dead member keeps its partitions for a session timeout, which each failover restarts. That can be a
        whole short run, so with `awaits_assignment` no member ends before the group has taken a partition.
        """

        def is_over():
            return _now() > until_s and (self.counts["taken"] or not awaits_assignment)

        while True:
            member = _Member(self, f"member-{next(self._numbers)}", instance_id)
            until_s = _now() + self.dice.uniform(1, 12)
            await member.run(is_over, leaves=self.dice.random() < 0.85)
            await asyncio.sleep(self.dice.uniform(0, 2))

    async def audit(self):
        """Once the others are gone: return when a new member has all partitions, or the level is too low."""
        member = _Member(self, "auditor", None)
        await member.run(lambda: len(member.owned) == PARTITIONS or member.is_unsupported, leaves=True)


class _Member:
    def __init__(self, group, name, instance_id):
        self.owned, self.is_unsupported, self.safe_until_s = set(), False, -math.inf
        self._group, self._dice, self._name, self._instance_id = group, group.dice, name, instance_id
        self._link, self._epoch, self._topic_id = None, 0, None
        self._target, self._reported, self._interval_s = set(), None, 0.5
        self._next = None  # the assignment that its callback will apply, and when

    async def run(self, is_over, *, leaves):
        self._group.members.append(self)
        try:
            while not is_over():
                await self._heartbeat()
                await asyncio.sleep(self._dice.uniform(0, min(0.5, self._interval_s)))
                await self._reconcile()
                if self.owned:
                    await self._commit(self._dice.choice(sorted(self.owned)))
            self.owned = set()
            if leaves:
                epoch = -2 if self._instance_id else -1
                await self._call("ConsumerGroupHeartbeat", 1, **self._identity(epoch))
            self._group.counts["left" if leaves else "died"] += 1
        finally:
            self._group.members.remove(self)
            self._disconnect()

    def _identity(self, epoch):
        names = {"group_id": GROUP, "member_id": self._name, "instance_id": self._instance_id}
        return names | {"member_epoch": epoch}

    def _disconnect(self):
        if self._link is not None:
            self._link.close()
        self._link = self._reported = None

    async def _call(self, api, version, **fields):
        """Return the response, or None if it is lost or the client must look for the coordinator."""
        clients, outcomes = self._group.clients, self._group.outcomes
        try:
            self._link = self._link or await clients.connect(self._dice.choice(clients.nodes()))
            response = await self._link.call(api, version, fields)
            self.is_unsupported = "unsupported_version" in (errors := wire.errors_of(response))
            outcomes[api, *sorted(errors)] += 1
            if not errors & _RETRIED and self._dice.random() > 0.05:
                return response
        except _UNREACHABLE as error:
            outcomes[api if self._link else "connect", type(error).__name__] += 1
        self._disconnect()
        await asyncio.sleep(_BACKOFF_S)
        return None

    async def _heartbeat(self):
        fields, owned, sent_s = self._identity(self._epoch), set(self.owned), _now()
        if self._reported is None:
            fields |= {"rebalance_timeout": 300_000, "subscribed_topic_names": [TOPIC]}
        if self._reported != owned:
            topics = [{"topic_id": self._topic_id, "partitions": sorted(owned)}]
            fields["topic_partitions"] = topics if owned else []
        if (response := await self._call("ConsumerGroupHeartbeat", 1, **fields)) is None:
            return
        if error := response.error_code and response.error_code.name:
            if error not in _EVICTED or _now() < self.safe_until_s:
                self._group.problems.append(f"{self._name} got {error}: {response.error_message}")
            self.owned, self._target, self._epoch, self._reported, self._next = set(), set(), 0, None, None
            return
        self._epoch, self._reported = response.member_epoch, owned
        self._interval_s, self._target = response.heartbeat_interval.total_seconds(), set()
        self.safe_until_s = sent_s + self._group.safe_s
        for each in response.assignment.topic_partitions:
            self._topic_id, self._target = each.topic_id, set(each.partitions)

    async def _reconcile(self):
        """As in librdkafka, a callback that is queued applies its assignment even if a newer one has come."""
        if self._next is None and self._target != self.owned == self._reported:
            self._next = self._target, _now() + self._dice.choice((0, 0, 1.5))
        if self._next is None or _now() < self._next[1]:
            return
        (assigned, _), self._next, group = self._next, None, self._group
        taken, self.owned = assigned - self.owned, assigned
        group.counts["taken"] += len(taken)
        for other in group.members:
            is_safe = _now() < min(self.safe_until_s, other.safe_until_s)
            if other is not self and is_safe and (both := taken & other.owned):
                group.problems.append(f"{self._name} and {other._name} both own the partitions {both}")

    async def _commit(self, partition):
        """Count up the partition's offset."""
        group, floor = self._group, self._group.committed[partition]
        asked = {"group_id": GROUP, "topics": [{"name": TOPIC, "partition_indexes": [partition]}]}
        if (found := await self._call("OffsetFetch", 9, groups=[asked])) is None or wire.errors_of(found):
            return
        offset = max(0, found.groups[0].topics[0].partitions[0].committed_offset)
        if offset < floor:
            group.problems.append(f"the offset of partition {partition} went back from {floor} to {offset}")
        topics = [
            {"name": TOPIC, "partitions": [{"partition_index": partition, "committed_offset": offset + 1}]}
        ]
        fields = {"group_id": GROUP, "member_id": self._name, "generation_id_or_member_epoch": self._epoch}
        response = await self._call("OffsetCommit", 9, topics=topics, **fields)
        if response is not None and not wire.errors_of(response):
            group.committed[partition] = offset + 1
            group.counts["committed"] += 1


def _now():
    return asyncio.get_running_loop().time()
