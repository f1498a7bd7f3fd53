"""The problems of this node that need an operator's attention. Its status lists them."""

from __future__ import annotations

import enum
import logging
import math
from collections.abc import Callable, Mapping
from typing import Final

from quorumlog.raft.base import errors
from quorumlog.storage.disk.files import lacks_descriptors
from quorumlog.storage.errors import Corrupt, NoSpace, Unreadable
from quorumlog.storage.lifecycle.quarantine import SealedFile
from quorumlog.storage.log import Log

logger = logging.getLogger(__name__)

POLL_S: Final = 1.0
FREE_BYTES_MIN: Final = 1 << 20  # beyond the reserve; with less, the alarm would flap


class Alarm(enum.StrEnum):
    """The kinds of problem that a node reports in its status, such as a full disk or a corrupt file."""

    DISK_FULL = "DISK_FULL"  # the node refuses writes until space is freed
    DAMAGE = "DAMAGE"  # a file failed a check: its entries are not served until it is repaired
    REFUSED = "REFUSED"  # a member refuses this node (its directory, or it was removed); the log says why
    DISK_STALLED = "DISK_STALLED"  # a sync of the log does not return
    OVERLOADED = "OVERLOADED"  # messages between the nodes are so late that election timeouts are longer
    LOOP_BLOCKED = "LOOP_BLOCKED"  # the event loop was blocked: see event_loop.py
    CLEANER_BLOCKED = "CLEANER_BLOCKED"  # the leader cannot delete what it should; the cause follows
    KEY_MISSING = "KEY_MISSING"  # the node lacks the key that encrypts new records
    KEY_NOT_SHARED = "KEY_NOT_SHARED"  # encryption cannot begin: a member may lack the leader's first key
    TABLE_NEARLY_FULL = "TABLE_NEARLY_FULL"  # a state machine table is 80% full; its name follows
    KEY_ROTATION_DUE = "KEY_ROTATION_DUE"  # the key has used a quarter of the encryptions that are safe
    LOG_TIME_AHEAD = "LOG_TIME_AHEAD"  # the log's time is ahead of the clocks, so it stands still
    TIERING_FAILED = "TIERING_FAILED"  # an upload, download or deletion in the object store failed
    OBJECT_DAMAGED = "OBJECT_DAMAGED"  # an object of tiered storage is missing or corrupt; its URL follows
    TASK_FAILED = "TASK_FAILED"  # a background task ended unexpectedly, and was restarted; its name follows


class Alarms:
    """One node's active alarms. Raising or clearing one is logged."""

    def __init__(self, log: Log) -> None:
        self.raised: set[str] = set()
        self.on_change: list[Callable[[], None]] = []
        self.full_count = 0  # how often DISK_FULL was raised
        self._log = log
        self._quarantined: Mapping[SealedFile, Corrupt] | None = None  # as it was seen last
        self._unsealed: dict[str, Corrupt] = {}  # by file name: found by the sender, in files not sealed yet
        self._unsealed_seen: set[str] = set()
        self._poll_at = 0.0
        self._lacks_descriptors = False  # why the last write failed

    def ensure_space(self, payload_size: int, count: int, *, rolls: bool) -> bool:
        """Reserve disk space for `count` entries. Return False, and raise the alarm, if there is none."""
        try:
            self._log.ensure_space(payload_size, rolls, count=count)
        except NoSpace as error:
            self.disk_full(error)
            return False
        if Alarm.DISK_FULL in self.raised:  # the entries may merely fit into preallocated space
            self._check_space(payload_size)
        self._lacks_descriptors = False
        return True

    def ensure_follower_space(self, payload_size: int, count: int, *, rolls: bool) -> bool:
        """Allocate disk space for entries from the leader, and return whether there was enough.

        A follower may use half of the space that is kept free for emergencies. So when equally sized disks
        fill up, followers can still store the leader's commands that delete data.
        """
        if self.ensure_space(payload_size, count, rolls=rolls):
            return True
        fits = self._log.free_bytes - payload_size >= -self._log.borrowable_bytes
        return fits and self.ensure_urgent_space(payload_size, count, rolls=rolls)

    def ensure_urgent_space(self, payload_size: int = 0, count: int = 1, *, rolls: bool) -> bool:
        """Allocate disk space for entries, using the emergency reserve if needed. Return False on failure."""
        try:
            self._log.ensure_space(payload_size, rolls, count=count, urgent=True)
        except NoSpace as error:
            self.disk_full(error)
            return False
        return True

    def disk_full(self, error: NoSpace) -> None:
        """Record that a write found no disk space, or no descriptor for a new file."""
        lacked, self._lacks_descriptors = self._lacks_descriptors, lacks_descriptors(error)
        if self._lacks_descriptors:
            if not lacked:
                logger.error("out of file descriptors; writes that need a new file must wait: %s", error)
        elif Alarm.DISK_FULL not in self.raised:
            logger.error("the disk is full, writes are refused until space is freed: %s", error)
            self.raised.add(Alarm.DISK_FULL)
            self.full_count += 1
            self._changed()

    def refusal(self) -> errors.NotProposed:
        """Return the error for a failed log write: Busy if file descriptors ran out, otherwise NoSpace."""
        if self._lacks_descriptors:
            return errors.Busy("the leader has no file descriptor left for its log")
        return errors.NoSpace("the leader's disk is full")

    def space_available(self) -> None:
        """Record that a write found disk space."""
        self._lacks_descriptors = False
        if Alarm.DISK_FULL in self.raised:
            logger.warning("disk space is available again: accepting writes")
            self.raised.discard(Alarm.DISK_FULL)
            self._changed()

    def raise_(self, alarm: str, why: str) -> None:
        """Raise an alarm, and log why."""
        if alarm not in self.raised:
            logger.error("alarm %s: %s", alarm, why)
            self.raised.add(alarm)
            self._changed()

    def lower(self, alarm: str, why: str) -> None:
        """Clear an alarm, if it is raised."""
        if alarm in self.raised:
            logger.warning("alarm %s cleared: %s", alarm, why)
            self.raised.discard(alarm)
            self._changed()

    def report(self, alarm: str, problem: str) -> None:
        """Raise an alarm with `problem` as its reason, or clear it if `problem` is empty."""
        if problem:
            self.raise_(alarm, problem)
        else:
            self.lower(alarm, "the cause is resolved")

    def report_corruption(self, error: Corrupt) -> None:
        """Remember a corrupt entry in the active segment, to be repaired once the segment is sealed.

        Corruption in other files is ignored here, because the storage layer reports it.
        """
        file = None if isinstance(error, Unreadable) else SealedFile.named(error.file)
        if file is not None and file.suffix == "log" and not self._log.is_sealed(file.base):
            self._unsealed.setdefault(error.file, error)

    def deadline(self) -> float:
        """Return when to update the alarms next, which is at once if new corruption was found."""
        if self._log.quarantined is not self._quarantined or self._unsealed.keys() != self._unsealed_seen:
            return -math.inf
        if any(self._is_sealed(name) for name in self._unsealed):
            return -math.inf
        return self._poll_at if Alarm.DISK_FULL in self.raised else math.inf

    def tick(self, now: float) -> None:
        """Bring the disk and corruption alarms up to date."""
        if Alarm.DISK_FULL in self.raised and now >= self._poll_at:
            self._poll_at = now + POLL_S
            self._check_space(FREE_BYTES_MIN)
        self._check_corruption()

    def _check_space(self, size: int) -> None:
        """Clear DISK_FULL if space was freed, even if nothing has been written since."""
        try:
            self._log.check_space(size)
        except NoSpace:
            return
        self.space_available()

    def _check_corruption(self) -> None:
        for name, error in list(self._unsealed.items()):
            if self._is_sealed(name):
                del self._unsealed[name]
                self._log.report(error)
        quarantined = self._log.quarantined
        if quarantined is self._quarantined and self._unsealed.keys() == self._unsealed_seen:
            return
        self._quarantined, self._unsealed_seen = quarantined, set(self._unsealed)
        damaged = {file.name: error for file, error in quarantined.items()} | self._unsealed
        now = {f"{Alarm.DAMAGE} {name}" for name in damaged}
        before = {alarm for alarm in self.raised if alarm.startswith(Alarm.DAMAGE)}
        for name, error in damaged.items():
            if f"{Alarm.DAMAGE} {name}" not in before:
                logger.error("corrupt file, not served until it is repaired: %s", error)
        self.raised = self.raised - before | now
        self._changed()

    def _is_sealed(self, name: str) -> bool:
        file = SealedFile.named(name)
        assert file is not None
        return self._log.is_sealed(file.base)

    def _changed(self) -> None:
        for listener in self.on_change:
            listener()
