"""The mutants that the current pass has seen noticed, kept on disk so that a pass can run in slices."""

from __future__ import annotations

import shutil
from pathlib import Path

from tests.explore.mutants.mutant import Mutant


class Progress:
    """One file for each mutant and side. An entry of the catalogue that has changed counts as not judged."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def has(self, mutant: Mutant, side: str) -> bool:
        file = self._file(mutant, side)
        return file.exists() and file.read_text("utf-8") == repr(mutant)

    def record(self, mutant: Mutant, side: str) -> None:
        self._directory.mkdir(parents=True, exist_ok=True)
        self._file(mutant, side).write_text(repr(mutant), "utf-8")

    def clear(self) -> None:
        """End the pass: the next one judges every mutant again."""
        shutil.rmtree(self._directory)

    def _file(self, mutant: Mutant, side: str) -> Path:
        return self._directory / f"{mutant.name}.{side}"
