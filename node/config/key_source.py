"""The sources of a node's encryption keys: a file, or the output of a command."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import ClassVar, Final, TypeAlias

from quorumlog.proto.tasks import spawn
from quorumlog.proto.text import BadText, text_of
from quorumlog.storage.format.keyring import BadKeys, Keyring

COMMAND_S_MAX: Final = 30.0
_TEXT_BYTES_MAX: Final = 1 << 20


@dataclass(frozen=True, slots=True)
class KeyFile:
    """A file with one key per line."""

    path: Path

    setting: ClassVar[str] = "encryption.key_file"
    reload_s: ClassVar[float] = 1.0

    async def load(self) -> Keyring:
        """Read the keys. Raises BadKeys, MissingExtra."""
        return _parse(await asyncio.to_thread(self._read))

    def _read(self) -> bytes:
        try:
            with self.path.open("rb") as file:
                return file.read(_TEXT_BYTES_MAX + 1)
        except OSError as error:
            raise BadKeys(f"{self.path}: {error.strerror}") from error


@dataclass(frozen=True, slots=True)
class KeyCommand:
    """A shell command that prints one key per line, such as the client of a key management service."""

    line: str = field(repr=False)  # it may contain a token

    setting: ClassVar[str] = "encryption.key_command"
    reload_s: ClassVar[float] = 60.0

    async def load(self) -> Keyring:
        """Run the command (killed on cancellation) and parse its keys. Raises BadKeys, MissingExtra."""
        process = self._start()
        reading = spawn(asyncio.to_thread(_output_of, process))
        try:
            output = await asyncio.wait_for(asyncio.shield(reading), COMMAND_S_MAX)
        except TimeoutError:
            raise BadKeys(f"the key command timed out after {COMMAND_S_MAX:.0f} s") from None
        finally:
            if not reading.done():
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)  # with its children, which hold the pipe
                await asyncio.wait([reading])
        if process.returncode:
            raise BadKeys(f"the key command exited with code {process.returncode}")
        return _parse(output)

    def _start(self) -> subprocess.Popen[bytes]:
        try:
            return subprocess.Popen(
                self.line,
                shell=True,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                start_new_session=True,
            )
        except OSError as error:
            raise BadKeys(f"the key command cannot start: {error.strerror}") from error


KeySource: TypeAlias = KeyFile | KeyCommand


def _output_of(process: subprocess.Popen[bytes]) -> bytes:
    assert process.stdout is not None
    with process:
        return process.stdout.read(_TEXT_BYTES_MAX + 1)


def _parse(content: bytes) -> Keyring:
    if len(content) > _TEXT_BYTES_MAX:
        raise BadKeys(f"expected at most {_TEXT_BYTES_MAX} bytes of keys")
    try:
        keyring = Keyring.from_text(text_of(content))
    except BadText as error:
        raise BadKeys(str(error)) from None
    if not keyring.ids:
        raise BadKeys("no key found; create one with: quorumlog key new FILE")
    return keyring
