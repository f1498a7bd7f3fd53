"""Derived files: the offset indexes and snapshots of segments, which replaying the log can rebuild."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from threading import Lock

from quorumlog.storage.errors import Damaged, NoSpace, SyncFailed
from quorumlog.storage.files import NO_SPACE_ERRORS, opening_to_read
from quorumlog.storage.sealed_view import SealedView
from quorumlog.storage.segment_directory import SegmentDirectory
from quorumlog.storage.state import StateFile, decode_state, encode_state


class DerivedFiles:
    """Tracks, writes and deletes offset indexes and snapshots.

    - They cover committed entries only, so truncation never affects them.
    - A snapshot is written only after the offset indexes of all earlier segments are durable, because a start
      from that snapshot would never rebuild them.
    """

    def __init__(self, directory: SegmentDirectory, views: set[int], states: set[int]) -> None:
        self._directory = directory
        self._views = set(views)  # bases; any thread asks whether one is in it
        self._states = set(states)
        self._newest_state = max(states, default=0)
        self._lock = Lock()  # held to change them, and to walk over them: one thread seals, another drops

    def has_view(self, base: int) -> bool:
        """Whether segment `base` has a view."""
        return base in self._views

    def has_state(self, base: int) -> bool:
        """Whether there is the state as of `base - 1`."""
        return base in self._states

    @property
    def newest_state(self) -> int:
        """Base of the newest state; 0: there is none."""
        return self._newest_state

    def write_view(self, base: int, data: bytes) -> None:
        """Write a view, durably. Raises NoSpace or SyncFailed."""
        self._replace(base, "view", data)
        with self._lock:
            self._views.add(base)

    def write_state(self, base: int, state: bytes) -> None:
        """Write the state as of `base - 1`, durably. Raises NoSpace or SyncFailed."""
        self._replace(base, "state", encode_state(base, state))
        self.found_state(base)

    def found_state(self, base: int) -> None:
        """The state as of `base - 1` is on disk now."""
        with self._lock:
            self._states.add(base)
            self._newest_state = max(self._newest_state, base)

    def joined(self, views: Iterable[int], states: Iterable[int]) -> None:
        """Older segments have joined the log, with these files."""
        with self._lock:
            self._views.update(views)
            self._states.update(states)

    def _replace(self, base: int, suffix: str, data: bytes) -> None:
        try:
            self._directory.replace(base, suffix, data)
        except OSError as error:
            if error.errno in NO_SPACE_ERRORS:
                raise NoSpace(f"{suffix} of segment {base}: {error}") from error
            raise SyncFailed(f"{suffix} of segment {base}: {error}") from error

    def open_view(self, base: int, report: Callable[[Damaged], None]) -> SealedView:
        """Map a view; damage that is met in it later is reported. Raises Damaged."""
        path = self._directory.file(base, "view")
        try:
            with opening_to_read(path.name):
                file = self._directory.files.open(path, writable=False)
                size = file.size()
                data = file.map(size) if size else memoryview(b"")
        except FileNotFoundError as error:
            raise Damaged(path.name, 0, None, "the file is missing") from error
        return SealedView(data, path.name, report, (file, 0))

    def usable_states(self, bases: tuple[int, ...]) -> list[int]:
        """Return the bases of the states that lack no view of the segments before them, newest first."""
        last = self.last_usable(bases)
        with self._lock:
            return sorted((base for base in self._states if base <= last), reverse=True)

    def last_usable(self, bases: tuple[int, ...]) -> int:
        """Return the last base whose state would lack no view of the segments before it."""
        base = 0
        for base in bases:
            if base not in self._views:
                break
        return base

    def read_state(self, base: int) -> bytes:
        """Return the state as of `base - 1`. Raises Damaged."""
        path = self._directory.file(base, "state")
        file = self._directory.files.open(path, writable=False)
        return decode_state(file.pread(file.size(), 0), base, path.name)

    def open_state(self, base: int) -> StateFile:
        """Open the state as of `base - 1`. Raises Damaged."""
        path = self._directory.file(base, "state")
        try:
            with opening_to_read(path.name):
                return StateFile(self._directory.files.open(path, writable=False), base, path.name)
        except FileNotFoundError as error:
            raise Damaged(path.name, 0, None, "the file is missing") from error

    def forget(self, base: int) -> None:
        """The files of segment `base` are gone."""
        with self._lock:
            self._views.discard(base)
            self._states.discard(base)
            if base == self._newest_state:
                self._newest_state = max(self._states, default=0)
