"""Generates the table of methods in docs/internals/grpc.md."""

from __future__ import annotations

from quorumlog.proto.identity import ROLES
from quorumlog.proto.methods import Method, Scope, Streaming
from tools.generate import DOCS, Files, with_sections

PAGE = DOCS / "internals" / "grpc.md"


def _row(method: Method) -> str:
    permission = method.permission
    roles = " or ".join(role for role in ROLES if role in permission.roles)
    role = "none" if permission.scope is Scope.OPEN else "any" if permission.roles == set(ROLES) else roles
    role += {Scope.TOPIC: ", on the topic", Scope.CLUSTER: ", on all topics"}.get(permission.scope, "")
    notes = {
        "server stream": method.streaming is Streaming.SERVER,
        "bidirectional stream": method.streaming is Streaming.BOTH,
        "read-only": method.is_read_only,
        "throttled": method.is_throttled,
        "audited": permission.is_audited,
        "per node": method.is_per_node,
    }
    noted = ", ".join(note for note, applies in notes.items() if applies)
    return f"| `{method.service}/{method.short_name}` | {role} | {noted} | {method.number} |"


def files() -> Files:
    """Yield the page."""
    rows = [_row(method) for method in Method]
    table = "\n".join(["| Method | Role | Notes | No. |", "|---|---|---|---|", *rows])
    yield PAGE, with_sections(PAGE.read_text(), {"methods": f"\n{table}\n\n"})
