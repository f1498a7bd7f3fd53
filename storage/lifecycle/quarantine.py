"""Quarantine for corrupt sealed files, which the log does not serve until they are repaired.

A log file is quarantined as a whole: one bad frame makes the entire file suspect, and a peer can send an
intact copy. A quarantined index or snapshot is ignored, and a quarantined offset index is not opened.
Quarantine never truncates or deletes anything.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from threading import Lock
from types import MappingProxyType
from typing import NamedTuple

from quorumlog.storage.errors import Corrupt, Unreadable

# The number of corrupt locations to remember. More would only confirm that the disk is failing.
MAX_CORRUPTIONS = 1000

_NAME = re.compile(r"([0-9]{20})\.(log|index|view|state|data)")


class SealedFile(NamedTuple):
    """A file of a sealed segment, or an archive file."""

    base: int  # for an archive file, its content hash
    suffix: str  # "log", "index", "view" or "state"; "data": an archive file

    @property
    def name(self) -> str:
        """The file's name, without directories."""
        return f"{self.base:020}.{self.suffix}"

    @classmethod
    def named(cls, name: str) -> SealedFile | None:
        """Parse a file name. Return None if it is not that of a sealed file."""
        match = _NAME.fullmatch(name)
        return None if match is None else cls(int(match[1]), match[2])


class Quarantine:
    """The corruption found so far and the quarantined files. Thread-safe; queries take no lock.

    - `corruptions` lists each corrupt location once, up to a limit.
    - Only sealed files are quarantined. The log itself handles corruption in the others.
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
        """The quarantined files, each with the first corruption that was found in it."""
        return self._quarantined

    def report(self, corruption: Corrupt) -> None:
        """Remember corruption, and quarantine the file if it is a sealed one."""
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
        """Raise Corrupt if the file is quarantined."""
        if self._quarantined and (corruption := self._quarantined.get(SealedFile(base, suffix))) is not None:
            # A new exception each time: a handler adds its own traceback.
            raise Corrupt(
                corruption.file, corruption.position, corruption.entry, f"quarantined: {corruption.reason}"
            )

    def release(self, file: SealedFile) -> None:
        """Remove a file from quarantine after it was repaired or verified, so that it is served again."""
        with self._lock:
            self._keep(lambda each: each != file)

    def forget(self, base: int) -> None:
        """Remove the files of the deleted segment `base` from quarantine."""
        with self._lock:
            self._keep(lambda each: each.base != base)

    def clear(self) -> None:
        """Forget all corruption after the log was replaced, except in archive files, which remain."""
        with self._lock:
            self._keep(lambda each: each.suffix == "data")
            self.corruptions[:] = self._quarantined.values()

    def _keep(self, is_kept: Callable[[SealedFile], bool]) -> None:
        """Release from quarantine the files for which `is_kept` is false.

        If there are none, `quarantined` stays the same object, because callers detect changes by its
        identity.
        """
        kept = {each: why for each, why in self._quarantined.items() if is_kept(each)}
        if len(kept) < len(self._quarantined):
            self._quarantined = MappingProxyType(kept)
