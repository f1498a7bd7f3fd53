"""The permission that each RPC method and HTTP path requires. Anything that is not listed is denied."""

from __future__ import annotations

from typing import Final

from quorumlog.proto.identity import ADMIN, CONSUME
from quorumlog.proto.methods import Method, Permission, Scope

PERMISSIONS: Final[dict[str, Permission]] = {
    **{method.value: method.permission for method in Method},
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
    "GET /topics/{topic}/records": Permission(Scope.TOPIC, frozenset({CONSUME})),
    "GET /topics/{topic}/records/{partition}/{offset}": Permission(Scope.TOPIC, frozenset({CONSUME})),
    "GET /topics/{topic}/tail": Permission(Scope.TOPIC, frozenset({CONSUME})),
    "GET /groups": Permission(Scope.PUBLIC, frozenset({CONSUME, ADMIN})),
    "GET /group": Permission(Scope.ROLE, frozenset({CONSUME, ADMIN})),
}
