"""Fails if the tests have left a node, a container or a volume behind."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from tools.ci.seed import TOP


def leftovers() -> Iterator[str]:
    """Nodes are known by this checkout's interpreters, and containers by the names of the tests' projects."""
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):  # it has ended meanwhile
            command = file.read_text(errors="replace").replace("\0", " ")
            if f"{TOP}/.venv" in command and re.search(r"quorumlog(\.testing)?\.node", command):
                yield f"process {file.parent.name}: {command}"
    for listing in (["ps", "--all", "--format={{.Names}}"], ["volume", "ls", "--format={{.Name}}"]):
        yield from subprocess.check_output(
            ["docker", *listing, "--filter=name=quorumlog-test-"], text=True
        ).splitlines()


if __name__ == "__main__":
    sys.exit("\n".join(f"left behind: {each}" for each in leftovers()) or None)
