"""Generates the Python code of the .proto files, and the table of methods in docs/grpc.md."""

from __future__ import annotations

import argparse
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from quorumlog.proto.identity import ROLES
from quorumlog.proto.methods import Method, Scope, Streaming

PROTO = Path(__file__).resolve().parent.parent / "proto"
SERVICES = {"service.proto"}
PAGE = PROTO.parent / "docs" / "grpc.md"


def generate(target: Path) -> None:
    """Write the generated modules of all .proto files below `target`."""
    names = sorted(path.name for path in PROTO.glob("*.proto"))
    sources = [f"quorumlog/proto/{name}" for name in names]
    base = [sys.executable, "-m", "grpc_tools.protoc", f"-Iquorumlog/proto={PROTO}"]
    outputs = [f"--python_out={target}", f"--pyi_out={target}"]
    subprocess.run([*base, *outputs, *sources], check=True)
    services = [f"quorumlog/proto/{name}" for name in names if name in SERVICES]
    subprocess.run([*base, f"--grpc_python_out={target}", *services], check=True)


def _row(method: Method, description: str) -> str:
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
    return f"| `{method.service}/{method.short_name}` | {description} | {role} | {noted} | {method.number} |"


def page() -> str:
    """Return docs/grpc.md with a fresh table: the rows of Method, and the comments in service.proto."""
    declared = re.findall(r"((?: +//.*\n)*) +rpc (\w+)", (PROTO / "service.proto").read_text())
    described = {name: " ".join(comment.replace("//", "").split()) for comment, name in declared}
    rows = [_row(method, described[method.short_name]) for method in Method]
    table = "\n".join(["| Method | Description | Role | Notes | No. |", "|---|---|---|---|---|", *rows])
    head, rest = re.split(r"(?<=`make generate` -->\n)", PAGE.read_text())
    return f"{head}\n{table}\n\n{rest[rest.index('<!-- end methods') :]}"


def main() -> int:
    """Return 0 when the generated code is (now) fresh."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="change nothing, fail if anything is stale")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        generate(Path(directory))
        fresh = {
            PROTO / path.name: path.read_bytes() for path in Path(directory, "quorumlog/proto").iterdir()
        }
    fresh[PAGE] = page().encode()
    stale = []
    for path, content in sorted(fresh.items()):
        if not path.exists() or path.read_bytes() != content:
            stale.append(path.name)
            if not arguments.check:
                path.write_bytes(content)
    if stale and arguments.check:
        print(f"stale generated code: {', '.join(stale)}; run `make generate`", file=sys.stderr)
        return 1
    print(f"generated code: {', '.join(stale) + ' written' if stale else 'fresh'}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
