"""How long a blocking call waits for an event loop that is stuck."""

from __future__ import annotations

from typing import NamedTuple

from quorumlog.client.base.errors import QuorumlogError


class WaitLimit(NamedTuple):
    """The timeout of a blocking call, which LoopThread.wait_for() enforces if the loop cannot.

    A loop that responds ends the call itself, because it knows the attempts and whether anything was sent.
    """

    timeout_ms: float
    kind: type[QuorumlogError]  # Timeout for a read; OutcomeUnknown or a subclass for a write
    # The call has any number of steps with a deadline each, so only the time of one stall counts.
    has_steps: bool = False
    # The call is not cancelled when its caller gives up, because it must not be skipped.
    must_run: bool = False

    def error(self) -> QuorumlogError:
        """Return the error for a caller that gives up."""
        error = self.kind("the call timed out, because the client's event loop thread does not respond")
        error.add_note("faulthandler.dump_traceback() shows where that thread is blocked")
        return error
