"""Dispatcher: gives the records of one queue to its members.

    want(), held(), give_back(), extend()   <- members     hand_out() -> jobs for members
    settled(), changed()                    <- the log     overdue()  -> records to be settled as failed

What is in hand is known here alone, so it costs no entry. A new leader asks the members: until all have said
what they have, at most HELLO_S, it gives out nothing. So a record comes twice only if its member was gone, or
came back later than that.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from quorumlog.machine.group.group import Group
from quorumlog.machine.topics import Topics
from quorumlog.node.coordinator.assignors import Place
from quorumlog.node.coordinator.breaker import Breaker
from quorumlog.node.coordinator.queue_partition import QueuePartition, Range
from quorumlog.node.coordinator.readers import Readers
from quorumlog.proto import entry_pb2
from quorumlog.proto.delays import PREFIX, READY
from quorumlog.proto.protocol import FOR_EVER_MS, HANDLER_TIMEOUT_MS

HELLO_S: Final = 3.0
WANT_MAX: Final = 1_000
_SETTLE_S: Final = 5.0  # what the leader settles by itself, and did not come, is settled again


class Job(NamedTuple):
    """Records that a member gets, or has lost."""

    member_id: int
    place: Place
    granted_at: int
    records: Range


class Dispatcher:
    """See the module. Times are those of a LeaseClock."""

    def __init__(self, group: Group, topics: Topics, readers: Readers, now_s: float) -> None:
        self.group = group
        self._topics = topics
        self._readers = readers
        self._partitions: dict[Place, QueuePartition] = {}
        self._loads = Counter[int]()  # records in hand, by member
        self._wants: dict[int, int] = {}  # connected member's id -> how many records it can have in hand
        self._silent = set(group.members)  # members that have not said what they have
        self._begins_s = now_s + HELLO_S
        self._read: dict[int, set[int]] = {}  # member id -> ids of its topics
        self._served: dict[int, float] = {}  # topic id -> records given out, by its weight
        self._budget = _Budget(now_s)
        self.breaker = Breaker()
        self._pause: tuple[int, str] = 0, ""  # as the settings say
        self._paused_until_s = 0.0
        self.changed(now_s)

    # Members.

    def want(self, member_id: int, records: int) -> None:
        """Note how many records a member can have in hand, all together."""
        self._wants[member_id] = min(records, WANT_MAX)

    def disconnected(self, member_id: int) -> None:
        """Give a member nothing until it says again what it wants."""
        self._wants.pop(member_id, None)

    def held(self, member_id: int, jobs: Iterable[Job], now_s: float) -> Iterator[Job]:
        """Note what a member has brought from its last stream. Yield what is another's by now."""
        self._silent.discard(member_id)
        brought: dict[Place, set[int]] = {}
        for job in jobs:
            partition = self._partitions.get(job.place)
            is_read = job.place[0] in self._read.get(member_id, ())
            if partition is None or partition.granted_at != job.granted_at or not is_read:
                yield job
                continue
            offsets = range(job.records.first, job.records.first + job.records.count)
            brought.setdefault(job.place, set()).update(offsets)
            for lost in partition.held(member_id, job.records, self._end(job.place), self._until_s(now_s)):
                yield job._replace(records=lost)
        for place, partition in self._partitions.items():  # these were on their way when its stream broke
            known = [offset for offset, held in partition.in_hand.items() if held.member_id == member_id]
            partition.give_back(member_id, set(known) - brought.get(place, set()))

    def release(self, member_id: int) -> None:
        """Take back all that a member has: it leaves in order, and nothing of it has failed."""
        self._wants.pop(member_id, None)
        for partition in self._partitions.values():
            held = [offset for offset, each in partition.in_hand.items() if each.member_id == member_id]
            partition.give_back(member_id, held)

    def give_back(self, job: Job) -> None:
        """Note that a member has not begun with these records."""
        partition = self._partitions.get(job.place)
        if partition is not None and partition.granted_at == job.granted_at:
            partition.give_back(job.member_id, _offsets(job))

    def extend(self, job: Job, now_s: float) -> None:
        """Give a member more time for these records."""
        partition = self._partitions.get(job.place)
        if partition is not None and partition.granted_at == job.granted_at:
            partition.extend(job.member_id, _offsets(job), self._until_s(now_s))

    def begin(self, job: Job) -> None:
        """Note that a member begins to work on these records."""
        partition = self._partitions.get(job.place)
        if partition is not None and partition.granted_at == job.granted_at:
            partition.begin(job.member_id, _offsets(job))

    # The log.

    def changed(self, now_s: float) -> Iterable[Job]:
        """Follow the group's members, settings and seeks. Return what members have lost by a seek."""
        group, lost = self.group, []
        self._silent &= group.members.keys()
        self._wants = {member: count for member, count in self._wants.items() if member in group.members}
        for topic_id, ownership in group.topics.items():
            for number in range(len(ownership)):
                place, known = (topic_id, number), self._partitions.get((topic_id, number))
                if ownership.offset(number) is None or (
                    known is not None and known.granted_at == ownership.granted_at[number]
                ):
                    continue
                if known is not None:
                    lost += [
                        Job(held.member_id, place, known.granted_at, Range(offset, 1, held.attempt))
                        for offset, held in known.in_hand.items()
                    ]
                    known.close()
                self._partitions[place] = QueuePartition(ownership, number, self._loads, now_s)
        for place in [place for place in self._partitions if place[0] not in group.topics]:
            self._partitions.pop(place).close()
        for partition in self._partitions.values():
            partition.drop_deleted()
        self.topics_changed()
        self._follow_pause(now_s)
        return lost

    def topics_changed(self) -> None:
        """Topics came or went, or other members read them. Take back what a member no longer reads."""
        self._read = {}
        for topic_id, members in self._readers.of(self.group).items():
            for member_id in members:
                self._read.setdefault(member_id, set()).add(topic_id)
        for (topic_id, _), partition in self._partitions.items():
            for offset, held in list(partition.in_hand.items()):
                if held.member_id in self.group.members and topic_id not in self._read.get(
                    held.member_id, ()
                ):
                    partition.give_back(held.member_id, [offset])

    def settled(self, settle: entry_pb2.Settle, now_s: float) -> None:
        """Follow what is done, and what has failed."""
        partition = self._partitions.get((settle.topic_id, settle.partition))
        if partition is not None and partition.granted_at == settle.granted_at:
            partition.settled(settle, now_s)
            self.breaker.settled(settle, now_s)

    # What comes of it.

    def hand_out(self, now_s: float) -> Iterator[Job]:
        """Yield what members get now."""
        if self.is_asking(now_s) or now_s < self._paused_until_s:
            return
        in_hand = self._loads
        hungry = [member for member, wanted in self._wants.items() if wanted > in_hand[member]]
        if not hungry:
            return
        ready = self._ready(now_s)
        total = sum(in_hand.values())
        most = self._budget.most(self.group.settings, total, now_s)
        if self.breaker.is_trying(self.group.settings):
            most = min(most, 1 - total)
        while ready and hungry and most > 0:
            share = max(1, sum(ready.values()) // len(hungry))
            for member_id in list(hungry):
                wanted = min(self._wants[member_id] - in_hand[member_id], share, most)
                job = self._next(member_id, wanted, ready, now_s) if wanted > 0 else None
                if job is None:
                    hungry.remove(member_id)
                    continue
                most -= job.records.count
                self._budget.spend(job.records.count)
                yield job

    def overdue(self, now_s: float) -> Iterator[Job]:
        """Yield the records that have killed their member, or timed out. They are to be settled."""
        for place, partition in self._partitions.items():
            for offset in partition.overdue(self.group.members.keys(), self._wants.keys(), now_s):
                attempt = partition.attempt(offset)
                yield self.take_over(place, Range(offset, 1, attempt), now_s)

    def take_over(self, place: Place, records: Range, now_s: float) -> Job:
        """Have the leader settle some records. If it fails, they are overdue soon."""
        partition = self._partitions[place]
        partition.take(0, records, now_s + _SETTLE_S)
        return Job(0, place, partition.granted_at, records)

    def is_asking(self, now_s: float) -> bool:
        """Does it still wait for members to say what they have?"""
        return bool(self._silent) and now_s < self._begins_s

    def next_s(self, now_s: float) -> float:
        """Return when there may be something to hand out though nothing happens."""
        begins_s = self._begins_s if self.is_asking(now_s) else 0.0
        blocked_s = max(begins_s, self._paused_until_s, self._budget.next_s)
        if blocked_s > now_s:
            return blocked_s
        return min((partition.next_s for partition in self._partitions.values()), default=float("inf"))

    def is_pause_over(self, now_s: float) -> bool:
        """Has a pause ended that the settings still name? The breaker lifts its own."""
        settings = self.group.settings
        is_over = settings.paused_for_ms != 0 and self._paused_until_s <= now_s
        return is_over and not self.breaker.is_trying(settings)

    @property
    def partitions(self) -> dict[Place, QueuePartition]:
        """For those who inspect the queue."""
        return self._partitions

    def is_source(self, place: Place) -> bool:
        """Do members get jobs from there? Not from the lanes of delayed ones."""
        topic = self._topics.with_id(place[0])
        return topic is not None and (place[1] == READY or not topic.name.startswith(PREFIX))

    def _end(self, place: Place) -> int:
        topic = self._topics.with_id(place[0])
        return topic.partitions[place[1]].next_offset if topic is not None else 0

    def _next(self, member_id: int, most: int, ready: dict[Place, int], now_s: float) -> Job | None:
        """Return records for a member, of the topic that had less than its share."""
        topics = self._read.get(member_id, set())
        places = [place for place in ready if place[0] in topics]
        places.sort(key=lambda place: (self._served.get(place[0], 0.0), -ready[place]))
        for place in places:
            partition, topic = self._partitions[place], self._topics.with_id(place[0])
            assert topic is not None, f"topic {place[0]} is in group {self.group.name}"
            isolated = partition.has_isolated and not any(
                member_id in each.isolating for each in self._partitions.values()
            )
            records = partition.give(
                member_id, most, self._end(place), self._until_s(now_s), isolated=isolated
            )
            if records is not None:
                ready[place] -= records.count
                if ready[place] <= 0:
                    del ready[place]
                weight = self.group.settings.weights[topic.name] if topic.name in self._weights else 1
                self._served[place[0]] = self._served.get(place[0], 0.0) + records.count / max(1, weight)
                return Job(member_id, place, partition.granted_at, records)
        return None

    @property
    def _weights(self) -> Iterable[str]:
        return self.group.settings.weights.keys()

    def _ready(self, now_s: float) -> dict[Place, int]:
        """Return how many records can be given out, of each partition that has any."""
        ready = {}
        for place, partition in self._partitions.items():
            count = partition.ready(self._end(place), now_s) if self.is_source(place) else 0
            if count:
                ready[place] = count
        # A topic that had nothing for a while has no claim to more than its share from now on.
        least = min((self._served.get(topic_id, 0.0) for topic_id, _ in ready), default=0.0)
        self._served = {topic_id: max(0.0, self._served.get(topic_id, 0.0) - least) for topic_id, _ in ready}
        return ready

    def _follow_pause(self, now_s: float) -> None:
        """Count a pause from when this leader learns of it: no wrong clock can make it last."""
        settings = self.group.settings
        pause = settings.paused_for_ms, settings.pause_reason
        if pause != self._pause:
            self._pause = pause
            for_ever = settings.paused_for_ms == FOR_EVER_MS
            self._paused_until_s = float("inf") if for_ever else now_s + settings.paused_for_ms / 1000

    def _until_s(self, now_s: float) -> float:
        return now_s + (self.group.settings.handler_timeout_ms or HANDLER_TIMEOUT_MS) / 1000


class _Budget:
    """How many records may be given out: by what is in hand, and by a rate."""

    def __init__(self, now_s: float) -> None:
        self.next_s = 0.0  # when there is a budget again
        self._spent = 0.0  # of this second's records
        self._at_s = now_s

    def most(self, settings: entry_pb2.GroupSettings, in_hand: int, now_s: float) -> int:
        """Return how many records may be given out now."""
        most = settings.max_in_flight - in_hand if settings.max_in_flight else 2**63
        if settings.max_per_second:
            self._spent = max(0.0, self._spent - (now_s - self._at_s) * settings.max_per_second)
            most = min(most, int(settings.max_per_second - self._spent))
            self.next_s = now_s + 1 / settings.max_per_second if most <= 0 else 0.0
        else:
            self._spent = self.next_s = 0.0
        self._at_s = now_s
        return most

    def spend(self, records: int) -> None:
        """Note that so many were given out."""
        self._spent += records


def _offsets(job: Job) -> range:
    return range(job.records.first, job.records.first + job.records.count)
