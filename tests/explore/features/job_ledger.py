"""What a user of a queue relies on.

- An acknowledged job runs, unless something that names it has ended it.
- It never runs early, and not after it was completed, cancelled or erased, except by a replay or a redrive.
- Retention may delete a job that is ready, but then a worker is told. Compaction may replace such a job.
"""

import time
from dataclasses import dataclass

KINDS = ("ordinary", "delayed", "retried", "redriven", "cancelled")
ROUNDING_S = 0.002  # the log counts whole milliseconds
NOTICE_S = 0.5  # a worker may still begin a prefetched job this long after the job has ended
RECOVERY_S = 8  # the same after a fault, which a worker notices within its session


class Lost(AssertionError):
    """An acknowledged job has never run."""


@dataclass(eq=False)
class Job:
    """A job is known by its topic and value."""

    kind: str
    topic: str
    value: bytes
    key: bytes
    due_s: float = 0  # the earliest end of its delay: that begins between the call and its response
    due_by_s: float = float("inf")  # the latest
    place: tuple = ()  # partition and offset
    retry_s: float = 0  # the earliest end of the delay of its last rejection
    retry_by_s: float = 0
    runs: int = 1  # how often it may still be completed
    must_run: bool = True
    ended_s: float = 0  # when `runs` became 0
    why_ended: str = ""
    is_erased: bool = False
    may_be_deleted: bool = False  # it was ready while a limit applied
    may_go_unnoticed: bool | None = None  # None until a worker is there to be told of that
    may_be_replaced: bool = False  # it was ready during a compaction
    has_failed: bool = False  # it has done what its kind says, and succeeds from now on
    met: tuple = ()  # the events that it has met while it was waiting

    @property
    def waits_until_s(self):
        return max(self.due_s, self.retry_s)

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

    def revive(self, runs, *, must_run=True):
        if not self.is_erased:
            self.runs, self.must_run, self.retry_s = runs, must_run, 0

    def allow_deletion(self):
        self.may_be_deleted, self.may_go_unnoticed = True, self.may_go_unnoticed or None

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
    """All jobs that the queue has had, and what its workers were told."""

    def __init__(self, scene):
        self.jobs = {}  # by topic and value
        self.gaps = []  # the topic, partition and offsets of each call of on_gap
        self.pause = 0, 0  # from and until when no job may be delivered
        self._scene = scene

    def add(self, job):
        self.jobs[job.topic, job.value] = job
        return job

    def present(self, topic=None):
        return [each for each in self.jobs.values() if not each.is_erased and topic in (None, each.topic)]

    def expect_notices(self, topics, *, may_be_lost):
        """Workers of these topics are told of deleted jobs now. A fault may lose that message."""
        for each in self.jobs.values():
            if each.may_be_deleted and each.topic in topics and each.may_go_unnoticed is None:
                each.may_go_unnoticed = may_be_lost

    def check(self, job, topics, at_s):
        """Check that a worker of these topics may get a job at this time. Return what is expected of it."""
        expected = self.jobs[job.topic, job.value]
        notice_s = RECOVERY_S if at_s < self._scene.healed_s + RECOVERY_S else NOTICE_S
        assert job.topic in topics, f"a worker of {topics} got a job of another topic: {expected}"
        early_s = expected.due_s - at_s
        assert early_s <= ROUNDING_S, f"a delayed job ran {early_s:.1f} s early: {expected}"
        early_s = expected.retry_s - at_s
        assert early_s <= ROUNDING_S, f"a retry came {early_s:.1f} s early: {expected}"
        assert expected.runs or at_s < expected.ended_s + notice_s, f"an ended job ran again: {expected}"
        is_paused = self.pause[0] + notice_s < job._held.came_s < self.pause[1] - ROUNDING_S
        assert not is_paused, f"a job was delivered during a pause: {expected}"
        return expected

    def check_all_have_run(self):
        if lost := [each for each in self.jobs.values() if each.must_run and not self._is_excused(each)]:
            raise Lost(f"{len(lost)} jobs have never run, and no worker was told, such as {lost[0]}")

    def _is_excused(self, job):
        if job.may_be_replaced:
            others = (each for each in self.jobs.values() if (each.topic, each.key) == (job.topic, job.key))
            if any(each.place[0] == job.place[0] and each.place > job.place for each in others):
                return True
        told = (offsets for *place, offsets in self.gaps if place == [job.topic, job.place[0]])
        return job.may_be_deleted and (job.may_go_unnoticed or any(job.place[1] in each for each in told))
