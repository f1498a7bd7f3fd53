"""Generates the Python code of the .proto files."""

from __future__ import annotations

import subprocess
import sys
import tempfile
from pathlib import Path

from tools.generate import ROOT, Files

PROTO = ROOT / "proto"
SERVICES = "records.proto", "service.proto"


def files() -> Files:
    """Yield the generated modules and their stubs."""
    protoc = [sys.executable, "-m", "grpc_tools.protoc", f"-Iquorumlog/proto={PROTO}"]
    sources = sorted(f"quorumlog/proto/{path.name}" for path in PROTO.glob("*.proto"))
    with tempfile.TemporaryDirectory() as target:
        subprocess.run([*protoc, f"--python_out={target}", f"--pyi_out={target}", *sources], check=True)
        subprocess.run(
            [*protoc, f"--grpc_python_out={target}", *(f"quorumlog/proto/{name}" for name in SERVICES)],
            check=True,
        )
        for path in sorted(Path(target, "quorumlog", "proto").iterdir()):
            yield PROTO / path.name, path.read_text()
