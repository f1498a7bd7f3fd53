"""Quarantine: a quarantine for corrupt sealed files, which the log does not serve until they are repaired.

A fence covers a whole log file: one bad frame makes the entire file suspect, and a peer can send an intact
copy. A fenced index or snapshot is ignored, and a fenced offset index is not opened. A fence never truncates
or deletes anything.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from threading import Lock
from types import MappingProxyType
from typing import NamedTuple

from quorumlog.storage.errors import Corrupt, Unreadable

# Places to remember. More would only repeat that the disk is dying.
MAX_CORRUPTIONS = 1000

_NAME = re.compile(r"([0-9]{20})\.(log|index|view|state|data)")


class SealedFile(NamedTuple):
    """A file of a sealed segment, or an archive file."""

    base: int  # of an archive file its sum
    suffix: str  # "log", "index", "view" or "state"; "data": an archive file

    @property
    def name(self) -> str:
        """The file's name, without directories."""
        return f"{self.base:020}.{self.suffix}"

    @classmethod
    def named(cls, name: str) -> SealedFile | None:
        """Return the file of that name; None if it is none of these."""
        match = _NAME.fullmatch(name)
        return None if match is None else cls(int(match[1]), match[2])


class Quarantine:
    """The corruption found so far and the quarantined files. Thread-safe; queries take no lock.

    - `corruption` lists each corrupt location once, up to a limit.
    - Only sealed files are fenced. The log itself handles corruption in the others.
    """

    def __init__(self, corruption: list[Corrupt], is_sealed: Callable[[SealedFile], bool]) -> None:
        self.corruptions = corruption
        self._is_sealed = is_sealed
        self._quarantined: MappingProxyType[SealedFile, Corrupt] = MappingProxyType(
            {}
        )  # replaced, never changed
        self._lock = Lock()
        self.on_quarantined: list[Callable[[], None]] = []  # called on the thread that reports

    @property
    def quarantined(self) -> MappingProxyType[SealedFile, Corrupt]:
        """The fenced files, each with the damage that was found first."""
        return self._quarantined

    def report(self, corruption: Corrupt) -> None:
        """Remember damage, and fence the file if it is a sealed one."""
        if isinstance(corruption, Unreadable):
            return
        file = SealedFile.named(corruption.file)
        with self._lock:
            self._remember(corruption)
            if file is None or file in self._quarantined or not self._is_sealed(file):
                return
            self._quarantined = MappingProxyType({**self._quarantined, file: corruption})
        for listener in self.on_quarantined:
            listener()

    def _remember(self, corruption: Corrupt) -> None:
        is_new = all(
            (each.file, each.position) != (corruption.file, corruption.position) for each in self.corruptions
        )
        if is_new and len(self.corruptions) < MAX_CORRUPTIONS:
            self.corruptions.append(corruption)

    def check(self, base: int, suffix: str) -> None:
        """Raise Corrupt if the file is fenced."""
        if self._quarantined and (corruption := self._quarantined.get(SealedFile(base, suffix))) is not None:
            # A new exception each time: a handler adds its own traceback.
            raise Corrupt(
                corruption.file, corruption.position, corruption.entry, f"quarantined: {corruption.reason}"
            )

    def lift(self, file: SealedFile) -> None:
        """The file is whole again."""
        with self._lock:
            self._keep(lambda each: each != file)

    def forget(self, base: int) -> None:
        """The files of segment `base` are gone."""
        with self._lock:
            self._keep(lambda each: each.base != base)

    def clear(self) -> None:
        """The log was replaced: forget its fences and its damage. Archive files stay, and so do theirs."""
        with self._lock:
            self._keep(lambda each: each.suffix == "data")
            self.corruptions[:] = self._quarantined.values()

    def _keep(self, is_kept: Callable[[SealedFile], bool]) -> None:
        """Lift the other fences. If there are none, keep the mapping: a new one would look like a change."""
        kept = {each: why for each, why in self._quarantined.items() if is_kept(each)}
        if len(kept) < len(self._quarantined):
            self._quarantined = MappingProxyType(kept)
