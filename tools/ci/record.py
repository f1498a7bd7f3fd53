"""The results of the steps so far, on disk."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Self


@dataclass(slots=True)
class Record:
    """One run, for `--failed` to complete."""

    seed: int
    planned: list[str] = field(default_factory=list)
    passed: dict[str, float] = field(default_factory=dict)  # the seconds of each step
    failed: dict[str, float] = field(default_factory=dict)

    @classmethod
    def load(cls, file: Path) -> Self | None:
        """Return the last run, if there is a readable one."""
        try:
            return cls(**json.loads(file.read_text()))
        except (FileNotFoundError, ValueError, TypeError):
            return None

    def save(self, file: Path) -> None:
        """Replace the file in one step, so that an interruption cannot tear it."""
        file.parent.mkdir(parents=True, exist_ok=True)
        written = file.with_suffix(".new")
        written.write_text(json.dumps(asdict(self), indent=1))
        written.replace(file)

    def add(self, step: str, seconds: float, *, has_passed: bool) -> None:
        """Record the result of a step, in place of an earlier one."""
        self.passed.pop(step, None)
        self.failed.pop(step, None)
        (self.passed if has_passed else self.failed)[step] = seconds

    @property
    def left(self) -> list[str]:
        """The planned steps that have failed or have not run."""
        return [step for step in self.planned if step not in self.passed]
