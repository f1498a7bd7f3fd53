"""PeerProcess: a server process of a peer."""

from __future__ import annotations

import asyncio
import shutil
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path


class Missing(Exception):
    """A peer is not available; the message has the reason, and how to install it."""


def found(program: str, package: str) -> str:
    """Return the path of a program. Raises Missing."""
    # Debian installs servers outside the PATH of users.
    path = shutil.which(program) or shutil.which(program, path="/usr/local/sbin:/usr/sbin:/sbin")
    if path is None:
        raise Missing(f"no {program} on PATH (apt-get install {package})")
    return path


def output_of(*command: str) -> str:
    """Return the output of a command, with its errors."""
    run = subprocess.run(command, capture_output=True, text=True, check=False, stdin=subprocess.DEVNULL)
    return run.stdout + run.stderr


class PeerProcess:
    """One server. Its output goes to <name>.log."""

    def __init__(
        self,
        name: str,
        command: Sequence[str],
        directory: Path,
        *,
        user: str | None = None,
        kill_signal: int = signal.SIGKILL,
    ) -> None:
        self.name = name
        self._user = user
        self._kill_signal = kill_signal
        self._command = command
        self._log = directory / f"{name}.log"
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int:
        """The id of the running process."""
        assert self._process is not None
        return self._process.pid

    def start(self) -> None:
        """Start the process, without waiting until it serves."""
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(
                self._command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                user=self._user,
            )

    async def kill(self) -> None:
        """End the process at once, and wait until it is gone."""
        assert self._process is not None
        self._process.send_signal(self._kill_signal)
        await asyncio.to_thread(self._process.wait)

    async def stop(self) -> None:
        """Kill the process, if it runs. Its data is deleted anyway, and etcd would take 7 s to stop."""
        if self._process is not None and self._process.poll() is None:
            await self.kill()

    def check(self) -> None:
        """Raise RuntimeError, with the end of its log, if the process has ended."""
        if self._process is not None and self._process.poll() is not None:
            end = self._log.read_text(errors="replace")[-2000:]
            raise RuntimeError(f"{self.name} ended with {self._process.returncode}:\n{end}")


async def stop_all(processes: Sequence[PeerProcess]) -> None:
    """Stop all processes together."""
    await asyncio.gather(*(process.stop() for process in processes))
