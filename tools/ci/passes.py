"""The commit and the seed at which each step last passed, so that `all` can span several runs and commits."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import NamedTuple

from tools.ci.seed import GATE_SEED


class Pass(NamedTuple):
    commit: str
    seed: int


class Passes:
    """The passes with a fresh seed in one checkout. Create it before the steps run."""

    def __init__(self, file: Path, checkout: Path) -> None:
        self._file = file
        self._checkout = checkout
        stored = json.loads(file.read_text()) if file.exists() else {}
        self.last = {step: Pass(*each) for step, each in stored.items()}
        self._commit = self._clean_commit()

    def note(self, step: str, seed: int, *, has_passed: bool) -> None:
        """Keep a step's result. A pass counts only if it was that of a commit, and a failure always does."""
        if not has_passed:
            self.last.pop(step, None)
        elif seed != GATE_SEED and self._commit and self._clean_commit() == self._commit:
            self.last[step] = Pass(self._commit, seed)
        self._file.parent.mkdir(parents=True, exist_ok=True)
        written = self._file.with_suffix(".new")
        written.write_text(json.dumps(self.last, indent=1))
        written.replace(self._file)

    def since(self, commit: str) -> dict[str, Pass]:
        """Return the steps that have passed between this commit and the checkout's. Raises ValueError."""
        if not self._is_ancestor(commit, "HEAD"):
            raise ValueError(f"{commit} is not a commit in the history of this checkout")
        return {
            step: each
            for step, each in self.last.items()
            if self._is_ancestor(commit, each.commit) and self._is_ancestor(each.commit, "HEAD")
        }

    @property
    def is_clean(self) -> bool:
        """Whether the checkout has no uncommitted changes."""
        return bool(self._commit)

    def _clean_commit(self) -> str:
        return (
            "" if self._git("status", "--porcelain").stdout else self._git("rev-parse", "HEAD").stdout.strip()
        )

    def _is_ancestor(self, earlier: str, later: str) -> bool:
        return not self._git("merge-base", "--is-ancestor", "--end-of-options", earlier, later).returncode

    def _git(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["git", *arguments], cwd=self._checkout, capture_output=True, text=True, check=False
        )
