"""Authorized operations: the caller's rights, as bits of Kafka's ACL operations."""

from __future__ import annotations

from typing import Final

from quorumlog.node.service.call import Caller
from quorumlog.proto.methods import Method

_READ, _WRITE, _CREATE, _DELETE, _ALTER, _DESCRIBE = (1 << bit for bit in range(3, 9))
_CLUSTER_ACTION, _DESCRIBE_CONFIGS, _ALTER_CONFIGS, _IDEMPOTENT_WRITE = (1 << bit for bit in range(9, 13))

_TOPIC: Final = {
    Method.FETCH: _READ,
    Method.PRODUCE: _WRITE,
    Method.DESCRIBE_TOPIC: _DESCRIBE | _DESCRIBE_CONFIGS,
    Method.CONFIGURE_TOPIC: _CREATE | _DELETE | _ALTER | _ALTER_CONFIGS,
}
_GROUP: Final = {Method.JOIN_GROUP: _READ, Method.DESCRIBE_GROUP: _DESCRIBE, Method.DELETE_GROUP: _DELETE}
_CLUSTER: Final = {
    Method.PRODUCE: _IDEMPOTENT_WRITE,
    Method.SET_SETTING: _CREATE | _ALTER | _CLUSTER_ACTION | _ALTER_CONFIGS,
}


def topic_operations(caller: Caller, name: str) -> int:
    """Return the caller's authorized operations on a topic, as Kafka ACL bits."""
    return sum(bits for method, bits in _TOPIC.items() if caller.calling(method).sees(name))


def group_operations(caller: Caller, name: str) -> int:
    """Return the caller's authorized operations on a group, as Kafka ACL bits."""
    return sum(bits for method, bits in _GROUP.items() if caller.calling(method).sees_group(name))


def cluster_operations(caller: Caller) -> int:
    """Return the caller's authorized operations on the cluster, as Kafka ACL bits."""
    granted = sum(bits for method, bits in _CLUSTER.items() if caller.calling(method).sees("*"))
    return granted | _DESCRIBE | _DESCRIBE_CONFIGS
