"""Source: what a build may depend on."""

from __future__ import annotations

import subprocess
import tomllib
from dataclasses import dataclass
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]


@dataclass(frozen=True, slots=True)
class Source:
    """The files that git tracks in a checkout, as they are on disk."""

    top: Path = TOP

    @property
    def version(self) -> str:
        """The version of the project."""
        return str(tomllib.loads((self.top / "pyproject.toml").read_text())["project"]["version"])

    @property
    def epoch(self) -> int:
        """The time of the last commit, in seconds. Every file of a release carries it."""
        return int(self._git("log", "-1", "--no-show-signature", "--format=%ct"))

    def changed(self) -> list[str]:
        """Return the tracked files that differ from the last commit."""
        return self._git("diff", "--name-only", "HEAD").splitlines()

    def copy_to(self, directory: Path) -> None:
        """Copy the files, with modes that do not depend on the umask of the checkout."""
        for name in self._git("ls-files", "-z").split("\0"):
            original, copy = self.top / name, directory / name
            if original.is_file():
                copy.parent.mkdir(parents=True, exist_ok=True)
                copy.write_bytes(original.read_bytes())
                copy.chmod(0o755 if original.stat().st_mode & 0o100 else 0o644)

    def _git(self, *arguments: str) -> str:
        return subprocess.check_output(["git", *arguments], cwd=self.top, text=True)
