"""Retry policy and backoff. No I/O: the clock and randomness are arguments."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from quorumlog.client.base import errors
from quorumlog.client.base.errors import Attempt, QuorumlogError
from quorumlog.client.base.outcomes import in_doubt, may_be_applied
from quorumlog.proto.protocol import RETRY_AFTER_MS
from quorumlog.proto.reason import LOST_UNTIL

# A shorter attempt would only time out, and its error would be less informative than the previous one.
ATTEMPT_S_MIN = 0.1
MAX_ATTEMPTS_KEPT = 16  # listed in an error: enough for every endpoint and the last rounds


@dataclass(frozen=True, slots=True)
class Backoff:
    """Exponential backoff with jitter, between half of the full delay and all of it.

    The default cap is 100 ms, so that backoff adds little to a leader election of 0.4 to 0.8 s.
    """

    first_s: float = 0.01
    most_s: float = 0.1
    factor: float = 2.0

    def pause_s(self, failures: int, random: Callable[[], float]) -> float:
        """Return the delay after `failures` consecutive failures (at least 1)."""
        full = min(self.most_s, self.first_s * self.factor ** min(failures - 1, 32))
        return full * (0.5 + 0.5 * random())


@dataclass(slots=True)
class Retry:
    """The retry state of one request. Retries stop at `deadline_s`, or at a non-retriable error.

    `ambiguous` is set once any attempt may have been applied without a response.
    """

    deadline_s: float
    random: Callable[[], float]
    backoff: Backoff = field(default_factory=Backoff)
    failures: int = 0
    ambiguous: bool = False
    attempts: list[Attempt] = field(default_factory=list)
    foreign_servers: set[str] = field(default_factory=set)
    lost_object: QuorumlogError | None = None  # all nodes share the bucket, so a later timeout says less

    def after(self, error: QuorumlogError, now_s: float) -> float | None:
        """Record a failed attempt. Return the seconds to wait before retrying, or None to give up."""
        self.failures += 1
        self.attempts.extend(error.attempts)
        del self.attempts[:-MAX_ATTEMPTS_KEPT]
        self.ambiguous = self.ambiguous or may_be_applied(error)
        if LOST_UNTIL in error.metadata:
            self.lost_object = error
        if self._is_new_foreign_server(error):
            return 0.0
        if not error.retriable:
            return None
        pause_s = self._pause_s(error)
        return pause_s if now_s + pause_s + ATTEMPT_S_MIN < self.deadline_s else None

    def _is_new_foreign_server(self, error: QuorumlogError) -> bool:
        """Return whether the error shows, for the first time, that an address is not a quorumlog node."""
        if not isinstance(error, errors.Unsupported) or error.answered:
            return False
        addresses = {attempt.address for attempt in error.attempts}
        is_new = not addresses <= self.foreign_servers
        self.foreign_servers |= addresses
        return is_new

    def _pause_s(self, error: QuorumlogError) -> float:
        # Follow a redirect to the leader without a delay, unless nodes keep redirecting to each other.
        if isinstance(error, errors.NotLeader) and error.leader_address and self.failures <= 2:
            return 0.0
        return requested_delay_s(error) + self.backoff.pause_s(self.failures, self.random)

    def verdict(self, error: QuorumlogError, *, write: bool) -> QuorumlogError:
        """Return the final error: the last one, with every endpoint that was tried and why it failed."""
        if write and self.ambiguous and error.retriable:
            message = f"request timed out; it may or may not have been applied: {error.message}"
            return errors.OutcomeUnknown(message, attempts=unique(self.attempts))
        if not write and isinstance(
            error, errors.OutcomeUnknown
        ):  # the node reports that the leader is unresponsive
            return errors.Timeout(error.message, attempts=unique(self.attempts))
        if self.lost_object is not None and isinstance(error, errors.Timeout):
            error = self.lost_object
        error.attempts = unique(self.attempts)
        error.repeated = write and self.ambiguous
        return in_doubt(error) if error.repeated else error


def requested_delay_s(error: QuorumlogError) -> float:
    """Return how long an overloaded node asks the client to wait before it retries."""
    delay_ms = error.metadata.get(RETRY_AFTER_MS, "")
    return int(delay_ms) / 1000 if delay_ms.isdecimal() else 0.0


def was_silent(error: QuorumlogError) -> bool:
    """Return whether an attempt failed by timing out, as opposed to a refused or closed connection."""
    return error.silent or isinstance(error, errors.OutcomeUnknown | errors.Timeout)


def unique(attempts: list[Attempt]) -> tuple[Attempt, ...]:
    """Deduplicate failed attempts by address and cause, keeping the latest of each, in order."""
    return tuple(reversed(dict.fromkeys(reversed(attempts))))
