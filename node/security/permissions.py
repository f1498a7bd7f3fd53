"""The role that each request requires: one table, with every method of every service and every HTTP path.

    OPEN      any certificate of the authority, and any user that has signed in
    ROLE      one of the roles, whatever topics it is given for
    TOPIC     one of the roles for each topic that the call names; the service asks `Access.require`
    CLUSTER   one of the roles for all topics: the call concerns the whole cluster
    PUBLIC    over HTTP, even without a certificate; shows only topics and groups granted for one of the roles

Roles are separate: an administrator may not read, unless that is granted too. A node may make the calls
marked `nodes` on its own behalf; it makes all others for a client that it names.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import Final

from quorumlog.proto.identity import ADMIN, CONSUME, PRODUCE, REDACT, ROLES

_ANY: Final = frozenset(ROLES)


class Scope(enum.Enum):
    """See the module."""

    PUBLIC = enum.auto()
    OPEN = enum.auto()
    ROLE = enum.auto()
    TOPIC = enum.auto()
    CLUSTER = enum.auto()


@dataclass(frozen=True, slots=True)
class Permission:
    """The permission that a method requires: any of `roles`, within `scope`."""

    scope: Scope
    roles: frozenset[str] = _ANY
    nodes: bool = False
    is_audited: bool = False  # each call is a line of the audit log


def _of(scope: Scope, *roles: str) -> Permission:
    return Permission(scope, frozenset(roles))


def _change(scope: Scope, *roles: str) -> Permission:
    """Return that of a method which changes what others rely on."""
    return Permission(scope, frozenset(roles), is_audited=True)


PERMISSIONS: Final[dict[str, Permission]] = {
    "/quorumlog.v1.Log/Produce": _of(Scope.TOPIC, PRODUCE),
    "/quorumlog.v1.Log/ProduceStream": _of(Scope.TOPIC, PRODUCE),
    "/quorumlog.v1.Log/Transact": _of(Scope.TOPIC, PRODUCE),
    "/quorumlog.v1.Log/OpenProducer": _of(Scope.ROLE, PRODUCE),
    "/quorumlog.v1.Log/Fetch": _of(Scope.TOPIC, CONSUME),
    "/quorumlog.v1.Log/Consume": _of(Scope.TOPIC, CONSUME),
    "/quorumlog.v1.Log/ListOffsets": _of(Scope.TOPIC, CONSUME),
    "/quorumlog.v1.Topics/CreateTopic": _change(Scope.TOPIC, ADMIN),
    "/quorumlog.v1.Topics/ConfigureTopic": _change(Scope.TOPIC, ADMIN),
    "/quorumlog.v1.Topics/AddPartitions": _change(Scope.TOPIC, ADMIN),
    "/quorumlog.v1.Topics/TrimTopic": _change(Scope.TOPIC, ADMIN),
    "/quorumlog.v1.Topics/Redact": _change(Scope.TOPIC, REDACT),
    "/quorumlog.v1.Topics/DeleteTopic": _change(Scope.TOPIC, ADMIN),
    "/quorumlog.v1.Topics/DescribeTopic": Permission(Scope.TOPIC),
    "/quorumlog.v1.Topics/MeasureTopic": Permission(Scope.TOPIC),
    "/quorumlog.v1.Topics/ListTopics": Permission(Scope.ROLE),  # shows the topics of the caller's grants
    # The service asks for the group, too.
    "/quorumlog.v1.Groups/Join": _of(Scope.TOPIC, CONSUME),
    "/quorumlog.v1.Groups/CommitOffsets": _of(Scope.TOPIC, CONSUME),
    "/quorumlog.v1.Groups/SeekGroup": _change(Scope.TOPIC, CONSUME, ADMIN),
    "/quorumlog.v1.Groups/ConfigureGroup": _change(Scope.ROLE, ADMIN),
    "/quorumlog.v1.Groups/DeleteGroup": _change(Scope.ROLE, ADMIN),
    "/quorumlog.v1.Groups/DescribeGroup": _of(Scope.ROLE, CONSUME, ADMIN),
    "/quorumlog.v1.Groups/InspectQueue": _of(Scope.ROLE, CONSUME, ADMIN),
    "/quorumlog.v1.Groups/OpenDelays": _of(Scope.ROLE, PRODUCE, ADMIN),
    "/quorumlog.v1.Groups/ListGroups": _of(Scope.ROLE, CONSUME, ADMIN),
    "/quorumlog.v1.Cluster/Status": Permission(Scope.ROLE, nodes=True),
    "/quorumlog.v1.Cluster/Diagnose": _of(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/ChangeAccess": _change(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/DescribeAccess": _of(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/CheckAccess": Permission(Scope.OPEN),  # the service asks if it is about another
    "/quorumlog.v1.Cluster/SetSetting": _change(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/SetSyncPolicy": _change(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/SetQuota": _change(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/ListQuotas": _of(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/DescribeSettings": _of(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/AddMember": _change(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/SetMemberAddress": _change(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/RemoveMember": _change(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/TransferLeadership": _change(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/UseKey": _change(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/CheckStop": _of(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/Upgrade": _change(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/ListProducers": _of(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/ForgetProducer": _change(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/SumSegments": _of(Scope.CLUSTER, ADMIN),
    "/quorumlog.v1.Cluster/ReadState": _change(Scope.CLUSTER, ADMIN),
    # For probes by a container engine, with whatever certificate it has.
    "/grpc.health.v1.Health/Check": Permission(Scope.OPEN, nodes=True),
    "/grpc.health.v1.Health/Watch": Permission(Scope.OPEN, nodes=True),
    "/grpc.health.v1.Health/List": Permission(Scope.OPEN, nodes=True),
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": Permission(Scope.ROLE),
    # HTTP. Probes and scrapers have no certificate.
    "GET /": Permission(Scope.PUBLIC),
    "GET /page/{file}": Permission(Scope.PUBLIC),
    "GET /livez": Permission(Scope.PUBLIC),
    "GET /healthz": Permission(Scope.PUBLIC),
    "GET /readyz": Permission(Scope.PUBLIC),
    "GET /readyz/{check}": Permission(Scope.PUBLIC),
    "GET /version": Permission(Scope.PUBLIC),
    "GET /status": Permission(Scope.PUBLIC),
    "GET /metrics": Permission(Scope.PUBLIC),
    "GET /whoami": Permission(Scope.PUBLIC),
    "GET /history": Permission(Scope.PUBLIC),
    "GET /events": Permission(Scope.PUBLIC),
    "GET /topics": Permission(Scope.PUBLIC),
    "GET /topics/{topic}": Permission(Scope.TOPIC),
    "GET /topics/{topic}/history": Permission(Scope.TOPIC),
    "GET /topics/{topic}/records": _of(Scope.TOPIC, CONSUME),
    "GET /topics/{topic}/records/{partition}/{offset}": _of(Scope.TOPIC, CONSUME),
    "GET /topics/{topic}/tail": _of(Scope.TOPIC, CONSUME),
    "GET /groups": _of(Scope.PUBLIC, CONSUME, ADMIN),
    "GET /group": _of(Scope.ROLE, CONSUME, ADMIN),
}
