"""What the model of queues expects of each job, and the checks of a delivery."""

import time
from dataclasses import dataclass

KINDS = ("ordinary", "delayed", "retried", "redriven", "cancelled")
ROUNDING_S = 0.002  # the log counts whole milliseconds
NOTICE_S = 0.3  # a worker may still begin a prefetched job this long after the job has ended
OUTAGE_S = 8  # the same after a fault, which cuts a worker off for at most its session


@dataclass(eq=False)
class Expected:
    """One record of a topic, as a job."""

    kind: str
    value: bytes
    position: tuple  # topic, partition, offset
    due_s: float = 0  # the end of its delay
    retry_s: float = 0  # the end of the delay of its last rejection
    retried_by_s: float = 0  # the same, from its response: the delay begins when a leader has it
    runs: int = 1  # how often it may still be completed
    must_run: bool = True
    ended_s: float = 0  # when `runs` became 0
    why_ended: str = ""
    is_erased: bool = False
    has_failed: bool = False  # it has done what its kind says, and succeeds from now on

    def end(self, why):
        if self.runs:
            self.ended_s, self.why_ended = time.monotonic(), why
        self.runs, self.must_run = 0, False

    def complete(self):
        """A worker's acknowledgement or termination was committed."""
        if self.runs <= 1:
            self.end("completed")
        else:  # two redrives of a job that has not run yet may make one run, or two
            self.runs, self.must_run = self.runs - 1, False

    def revive(self, runs):
        if not self.is_erased:
            self.runs, self.must_run, self.retry_s = runs, True, 0

    def erase(self, why):
        self.end(why)
        self.is_erased = True

    @property
    def is_in_its_state(self):
        """Whether an event now meets what is particular to its kind."""
        now_s = time.monotonic()
        return {
            "ordinary": self.must_run,
            "delayed": self.must_run and now_s < self.due_s,
            "retried": self.must_run and now_s < self.retry_s,
            "redriven": self.must_run and self.has_failed,
            "cancelled": self.why_ended == "cancelled" and not self.runs and now_s < self.due_s,
        }[self.kind]


class Ledger:
    """All jobs that the queue has had."""

    def __init__(self):
        self.jobs = []
        self.fault_s = float("-inf")  # when the last fault ended
        self.pause = 0, 0  # from and until when no job may be delivered

    def present(self, topic=None):
        return [each for each in self.jobs if not each.is_erased and topic in (None, each.position[0])]

    def find(self, position, value):
        """Return a job. A redrive can make a second record of one value, and a position can be reused."""
        alike = [each for each in self.jobs if each.value == value]
        return next((each for each in alike if each.position == position), alike[0])

    def check(self, job, topics, at_s):
        """Check that a worker of these topics may get a job at this time. Return what is expected of it."""
        record = job.record
        expected = self.find((record.topic, record.partition, record.offset), job.value)
        notice_s = OUTAGE_S if at_s < self.fault_s + OUTAGE_S else NOTICE_S
        assert job.topic in topics, f"a worker of {topics} got a job of another topic: {expected}"
        assert at_s + ROUNDING_S >= expected.due_s, (
            f"a delayed job ran {expected.due_s - at_s:.1f} s early: {expected}"
        )
        assert at_s + ROUNDING_S >= expected.retry_s, (
            f"a retry came {expected.retry_s - at_s:.1f} s early: {expected}"
        )
        assert expected.runs or at_s < expected.ended_s + notice_s, f"an ended job ran again: {expected}"
        is_paused = self.pause[0] + NOTICE_S < job._held.came_s < self.pause[1] - ROUNDING_S
        assert not is_paused, f"a job was delivered during a pause: {expected}"
        return expected
