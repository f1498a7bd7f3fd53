"""Which broker a node names as the leader, above all when it knows none.

An isolated node cannot tell whether the other members are down or have a leader without it. Its response must
suit both cases: a client has to reach the other members if it can, and to wait without harm if it cannot.
Kafka's own response, LEADER_NOT_AVAILABLE, does neither. kafka-go and aiokafka fail their writes, and
librdkafka keeps asking the same node.

    client        partition leader in Metadata                             connection
    librdkafka    the last leader; while it keeps asking, each member      stays open
    kafka-go      the last leader; on a former leader, another member      is closed
    any other     the other members in turn                                stays open

kafka-go requests all its metadata on one connection, on a timer, and its retries can end before a wrong guess
expires. It therefore gets the best guess, and must then choose a node anew. Closing harms the other clients
if the remaining nodes are down. librdkafka counts all brokers as down, so kcat exits and a transactional
producer can hang for good, and kafka-python raises from `poll()`.

librdkafka connects to another broker only if that leads a partition, so a guess is the only way to move it.
But when a leader changes from A to B and back within moments, librdkafka can keep sending to B, which it
takes for a preferred replica. Only another change of the leader ends that. So it gets few guesses, and
a follower that it keeps writing to reports no leader, once.

A new idempotent producer requests its id from a node that it is connected to, whichever is the leader. An
isolated node disconnects it, whatever the client. It has no transaction that could hang.

Everything here is decided without I/O, from a view of the cluster and the time.
"""

from __future__ import annotations

import math
from typing import Final, NamedTuple

from quorumlog.node.kafka.brokers import NO_LEADER, Broker, ClusterView, may_be_librdkafka

NO_KNOWN_LEADER: Final = "this node knows no leader"  # why a connection is closed

# librdkafka refreshes its metadata about once a second while it cannot use a leader. After a longer pause,
# the last response has served it. This is also how long it gets to try one member.
_RETRY_S: Final = 2.0
# Writes that were in flight when a client learned the leader have arrived after this time.
_IN_FLIGHT_S: Final = 1.0
# kafka-go gives no software name. Nor do aiokafka and KafkaJS, but they use older versions of Metadata.
_KAFKA_GO_VERSION_MIN: Final = 7


class Referral(NamedTuple):
    """What a Metadata response says about the partitions' leader."""

    leader_id: int
    closes: bool = False  # the connection is closed after the response


def coordinator(view: ClusterView, now_s: float) -> Broker:
    """Return the controller and coordinator. An isolated node names the other members in turn."""
    if view.is_isolated and view.others:
        return view.others[int(now_s) % len(view.others)]
    return view.leader


def closes_after_refused_producer_id(view: ClusterView) -> bool:
    """Return whether to disconnect an idempotent producer that got no id, so that it asks another node."""
    return view.is_isolated


class Referrals:
    """Chooses the partitions' leader for the Metadata responses on one connection."""

    def __init__(self) -> None:
        # The first and the last of the consecutive requests that found this node isolated.
        self._first_asked_s = self._last_asked_s = -math.inf
        self._told_epoch: int | None = None  # the epoch whose leader the client knows, since `_told_s`
        self._told_s = math.inf
        self._ignores_leader = False
        self._has_refused_write = False

    def refer(self, view: ClusterView, software: str | None, version: int, now_s: float) -> Referral:
        """Decide one response, for a client with this software name and this version of Metadata."""
        if may_be_librdkafka(software):
            if view.is_isolated:
                return Referral(self._member_to_try(view, now_s))
            return Referral(self._known_leader(view, now_s))
        is_kafka_go = software == "" and version >= _KAFKA_GO_VERSION_MIN
        leader = view.leader if is_kafka_go and view.leader in view.others else coordinator(view, now_s)
        return Referral(leader.node_id, closes=is_kafka_go and view.is_isolated)

    def note_refused_write(self, view: ClusterView, now_s: float) -> None:
        """Record that this node has refused a write, because it does not lead."""
        self._has_refused_write = True
        if view.leader in view.others and view.epoch == self._told_epoch:
            self._ignores_leader = now_s >= self._told_s + _IN_FLIGHT_S

    def _known_leader(self, view: ClusterView, now_s: float) -> int:
        if view.epoch != self._told_epoch:
            self._told_epoch, self._told_s, self._ignores_leader = view.epoch, now_s, False
        elif self._ignores_leader:
            self._told_epoch = None
            return NO_LEADER
        return view.leader.node_id

    def _member_to_try(self, view: ClusterView, now_s: float) -> int:
        """Begin with what is true, because a guess takes the client away from a leader that may be healthy.

        A guess keeps the old epoch, so a client that has heard of a newer leader ignores it.
        """
        is_first = now_s > self._last_asked_s + _RETRY_S
        self._last_asked_s = now_s
        if is_first:
            self._first_asked_s = now_s
        # The truth on a former leader is that there is none. A producer that waits is spared that step.
        if not view.others or (is_first and view.leader not in view.others and not self._has_refused_write):
            return NO_LEADER
        members = sorted(view.others, key=lambda each: each != view.leader)
        return members[int((now_s - self._first_asked_s) / _RETRY_S) % len(members)].node_id
