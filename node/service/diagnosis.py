"""DiagnosisService: what this node alone knows of itself, for `quorumlog debug bundle`."""

from __future__ import annotations

import asyncio
import platform
import sys
from pathlib import Path
from typing import Final

from quorumlog.node.logs.output import recent
from quorumlog.node.service.call import Call, handles, parse
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import Method

FILES_MAX: Final = 10_000


class DiagnosisService:
    """See the module."""

    def __init__(self, data: Path) -> None:
        """`data`: the node's directory."""
        self._data = data

    @handles(Method.DIAGNOSE)
    async def describe(self, raw: bytes, _call: Call) -> bytes:
        """Return the last lines of this process's log, its files, and what it runs on."""
        parse(service_pb2.DiagnoseRequest, raw)
        return service_pb2.DiagnoseResponse(
            log=map(_printable, list(recent)),
            files=await asyncio.to_thread(_files, self._data),
            platform=f"Python {sys.version}\n{platform.platform()}",
        ).SerializeToString()


def _files(data: Path) -> list[str]:
    """Return size, time of change and name of each file; of very many the first by name."""
    found = []
    for path in sorted(data.rglob("*"))[:FILES_MAX]:
        try:
            stat = path.stat()
        except FileNotFoundError:  # it went meanwhile
            continue
        found.append(_printable(f"{stat.st_size:>12} {int(stat.st_mtime)} {path.relative_to(data)}"))
    return found


def _printable(text: str) -> str:
    """Return text that protobuf takes: names of files may be any bytes."""
    return text.encode(errors="replace").decode()
