"""Lease: tells the compose project of a killed test run from that of a live one.

Before a run creates a project, it creates a file of that name in the user's state directory, and locks it.
The kernel releases the lock however the run ends. So a file without a lock proves that its project was
created by a test run, and that the run is over. Without that proof, a project is never removed.

Labels on the containers, with a process id or an age, were rejected: they prove nothing about a run in
another container or on another host that shares the engine, or about one that waits in a debugger.
"""

from __future__ import annotations

import os
import re
import secrets
import socket
import sys
from collections.abc import Iterator
from contextlib import suppress
from io import FileIO
from pathlib import Path
from typing import Final

_PREFIX: Final = "quorumlog-test-"
_PROJECT: Final = re.compile(rf"{_PREFIX}[0-9a-f]{{16}}")


def new_project_name() -> str:
    """Return a name that no other project has."""
    return _PREFIX + secrets.token_hex(8)


class Lease:
    """The locked file of one project. Runs that use the project share the lock; one that removes it does not.

    Where no file can be locked, as on Windows or without a writable home, a lease holds nothing.
    """

    def __init__(self, project: str) -> None:
        self.project = project
        self._file: FileIO | None = None

    @classmethod
    def create(cls, project: str, engine_id: str) -> Lease:
        """Record that this run is about to create the project on this engine."""
        lease = cls(project)
        with suppress(OSError):
            _directory().mkdir(mode=0o700, parents=True, exist_ok=True)
            # Until the file is locked it stays empty, so that no other run takes it for an abandoned one.
            if file := lease._lock("x+b", exclusive=False):
                file.write(_origin(file, engine_id))
        return lease

    @classmethod
    def share(cls, project: str) -> Lease:
        """Keep an existing project from being removed, in case a test run has created it."""
        lease = cls(project)
        if _PROJECT.fullmatch(project):
            lease._lock("rb", exclusive=False)
        return lease

    @classmethod
    def abandoned(cls, engine_id: str) -> Iterator[Lease]:
        """Yield the lease of each project that an ended run has left on this engine."""
        names: list[str] = []
        with suppress(OSError):
            names = sorted(path.name for path in _directory().iterdir())
        for lease in map(cls, filter(_PROJECT.fullmatch, names)):
            try:
                file = lease._lock("r+b", exclusive=True)
                if file is not None and file.read() == _origin(file, engine_id):
                    yield lease
            finally:
                lease.release()

    @property
    def descriptors(self) -> tuple[int, ...]:
        """What a child process must inherit to hold the lease even if this process is killed."""
        return () if self._file is None else (self._file.fileno(),)

    def forget(self) -> None:
        """Delete the file, once nothing is left of the project."""
        if self._file is not None:
            with suppress(OSError):
                (_directory() / self.project).unlink()

    def release(self) -> None:
        """Unlock the file. Unless it was forgotten, the next run removes the project."""
        file, self._file = self._file, None
        if file is not None:
            file.close()

    def _lock(self, mode: str, *, exclusive: bool) -> FileIO | None:
        if sys.platform == "win32":
            return None
        import fcntl

        try:
            self._file = file = FileIO(_directory() / self.project, mode)
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB if exclusive else fcntl.LOCK_SH)
        except OSError:
            self.release()
        return self._file


def _directory() -> Path:
    # Not a temporary directory: the nodes restart after a reboot, which empties that.
    state = os.path.expanduser(os.environ.get("XDG_STATE_HOME") or "~/.local/state")
    if not Path(state).is_absolute():
        raise FileNotFoundError(f"no state directory at {state}")
    return Path(state, "quorumlog", "test-projects")


def _origin(file: FileIO, engine_id: str) -> bytes:
    """Return a lease's content. A lock may not reach another host, and does not cover a copy of the file."""
    return f"{socket.gethostname()} {engine_id} {os.fstat(file.fileno()).st_ino}\n".encode()
