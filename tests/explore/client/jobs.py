"""A model of queues: each kind of job meets each thing that can happen to one.

The real client, dispatcher and state machine run in an embedded log, in virtual time. Each round sends jobs
of all kinds, and then lets one event happen. job_ledger.py checks every delivery. At the end, every job that
is still wanted must run on time, and nothing may be left waiting.

A worker's outcome and an operator's change each take a lock, so the ledger knows their order. Faults do not.
"""

import asyncio
import tempfile
import time
from contextlib import closing
from itertools import count, product
from pathlib import Path

import quorumlog
from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.restorer import restore
from quorumlog.backup.target import open_target
from quorumlog.client import InvalidRequest, OutcomeUnknown
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.node.service.group.queue.records import read_batches
from quorumlog.proto.dead_letters import Origin
from quorumlog.proto.delays import PREFIX
from quorumlog.raft.loop_guard import blocking_allowed
from tests.explore.client.job_ledger import KINDS, Expected, Ledger
from tests.explore.client.model import Model
from tests.explore.client.read_topics import Topics
from tests.explore.model.machine import MEMORY
from tests.explore.model.world import World
from tests.support.embedded.cleaning import group_of

EVENTS = (
    *("subscription", "weights", "replay", "seek to the end", "trim", "retention", "recreation"),
    *("redaction", "pause", "lost session", "failover", "restore"),
)
QUEUE, TOPICS, DEAD = "q", ("a", "b"), "dead"
SESSION_MS = 3_000
LATE_S = 2.5
DELAYS_S = 1.5, 3.9, 7.9, 20  # 7.9 s passes through four lanes


class Run:
    def __init__(self, random, reached, root, kinds=KINDS, events=EVENTS):
        self._random, self._reached, self._root = random, reached, root
        self._kinds, self._events = kinds, events
        self._ledger, self._lock, self._numbers = Ledger(), asyncio.Lock(), count()
        self._workers = []  # each a queue and its task
        self._redriven = 0  # the dead letters before this offset
        self._is_ending = False
        self.log = self._faults = None

    async def play(self):
        await self._open("data")
        try:
            for name in (*TOPICS, DEAD):
                await self.log.create_topic(name, 1 if name == DEAD else self._random.choice([1, 2]))
            await self._employ([TOPICS])
            await self._subscription()
            for _ in range(4):
                await self._round()
            await self._finish()
        finally:
            for _, task in self._workers:
                task.cancel()
            await self.log.close()

    async def _open(self, name):
        self.log = quorumlog.open_async(self._root / name, settings={"log.segment_entries": 100})
        await self.log.connect()
        self._faults = Topics(self._random, self.log)
        await self._faults.begin()

    async def _round(self):
        random = self._random
        sent = [await self._send(kind) for kind in random.sample(2 * self._kinds, 2 * len(self._kinds))]
        await asyncio.sleep(random.choice([0, 0.5, 2, 4]))
        async with self._lock:
            for each in sent:
                if each.kind == "cancelled" and await self._cancel(each.position):
                    each.end("cancelled")
            await self._redrive()
        event = random.choice(self._events)
        for kind in {each.kind for each in self._ledger.jobs if each.is_in_its_state}:
            self._reached[f"{kind}, {event}"] += 1
        await getattr(self, "_" + event.replace(" ", "_"))()
        await asyncio.sleep(random.choice([0, 1, 10]))
        self._check_workers()

    async def _cancel(self, position):
        try:
            return await self.log.cancel_job(QUEUE, *position)
        except InvalidRequest:  # a recreated topic that no worker has read yet
            if position[0] in {each.topic for each in (await self.log.describe_group(QUEUE)).partitions}:
                raise
            return False

    async def _send(self, kind):
        random, value = self._random, b"%d" % next(self._numbers)
        is_delayed = kind == "delayed" or random.random() < (0.7 if kind == "cancelled" else 0.15)
        delay_s = random.choice(DELAYS_S) if is_delayed and kind != "ordinary" else 0
        topic = random.choice(TOPICS)
        async with self._lock:
            self._ledger.jobs.append(job := Expected(kind, value, (), due_s=time.monotonic() + delay_s))
            sender = self.log.queue(*TOPICS, group=QUEUE)
            sent = await sender.send(value, value, delay=f"{delay_s}s", topic=topic)
            job.position = topic, sent.partition, sent.offset
        return job

    # Workers.

    async def _employ(self, subscriptions):
        await self._dismiss()
        for topics in subscriptions:
            queue = self.log.queue(*topics, group=QUEUE, dead_letters=DEAD, session_timeout_ms=SESSION_MS)
            await queue.__aenter__()
            self._workers.append((queue, asyncio.create_task(self._work(queue, topics))))
            await asyncio.sleep(0)  # its loop begins

    async def _dismiss(self):
        while self._workers:
            queue, task = self._workers.pop()
            await queue.close()
            await task
            await queue.__aexit__(None, None, None)

    def _check_workers(self):
        for _, task in self._workers:
            assert not task.done() or task.result(), "a worker has stopped"

    async def _work(self, queue, topics):
        async for job in queue:
            at_s = time.monotonic()
            async with self._lock:  # the ledger may not know the job's position yet
                expected = self._ledger.check(job, topics, at_s)
            if self._is_ending:
                due_s = max(expected.due_s, expected.retry_s and expected.retried_by_s)
                assert due_s < self._is_ending or at_s < due_s + LATE_S, f"a job is late: {expected}"
            else:
                await asyncio.sleep(self._random.choice([0, 0, 0.1, 1.5]))
            async with self._lock:
                try:
                    await self._settle(job, expected)
                except OutcomeUnknown:
                    expected.must_run = False

    async def _settle(self, job, expected):
        fails = not (expected.has_failed or self._is_ending or job.is_lost)
        if fails and expected.kind == "retried":
            delay_s, expected.has_failed = (
                self._random.choice(DELAYS_S),
                job.attempt > self._random.randint(0, 2),
            )
            retry_s = time.monotonic() + delay_s
            if "failover" in self._events and self._random.random() < 0.2:  # its response is lost
                asyncio.get_running_loop().call_later(self._random.uniform(0, 0.002), self._step_down)
            if await job.nack(delay=f"{delay_s}s"):
                expected.retry_s, expected.retried_by_s = retry_s, time.monotonic() + delay_s
        elif fails and expected.kind == "redriven":
            expected.has_failed = True
            if await job.term():
                expected.complete()
        elif await job.ack():
            expected.complete()

    async def _records(self, topic, start="earliest"):
        async with self.log.consumer(topic, start=start, end="latest") as consumer:
            return [each async for each in consumer]

    async def _redrive(self):
        ledger = self._ledger
        letters = [each for each in await self._records(DEAD) if each.offset >= self._redriven]
        letters = [each for each in letters if each.value]  # the others are of records that were redacted
        assert await self.log.redrive_group(QUEUE) == len(letters) or time.monotonic() < ledger.fault_s + 5
        for letter in letters:
            self._redriven = letter.offset + 1
            job = ledger.find(tuple(Origin.of(letter.headers))[1:], letter.value)
            assert job.why_ended != "redacted", f"a dead letter has outlived the redaction of {job}"
            job.revive(job.runs + 1)
        known = {(each.position, each.value) for each in ledger.jobs}
        for position, value in [each async for each in self._stored_jobs()] if letters else ():
            if (position, value) not in known:
                ledger.jobs.append(Expected("redriven", value, position, has_failed=True))

    async def _stored_jobs(self):
        """Yield the position and value of every job, also of the private ones that no consumer sees."""
        raft_group = group_of(self.log)
        for topic in map(raft_group.machine.topics.named, TOPICS):
            for number, partition in enumerate(topic.partitions):
                place, first = TopicPartition(topic, number), 0
                while offsets := range(max(first, partition.start_offset), partition.stable_offset):
                    batches, first = await read_batches(raft_group, place, offsets, 1 << 20)
                    for batch in batches:
                        for position, record in enumerate(batch.columns.records()):
                            yield (topic.name, number, batch.offset(position)), record.value

    # Events.

    async def _subscription(self):
        await self._employ(self._random.choice([[TOPICS], ["a"], ["b"], ["a", "b"], ["a", TOPICS], []]))

    async def _weights(self):
        await self.log.configure_group(QUEUE, weights={self._random.choice([*TOPICS, "*"]): 9})

    async def _seek(self, to):
        await self.log.seek_group(QUEUE, to)
        sought = {each.topic for each in (await self.log.describe_group(QUEUE)).partitions}
        return [each for each in self._ledger.present() if each.position[0] in sought]

    async def _replay(self):
        async with self._lock:
            for each in await self._seek("earliest"):
                each.revive(1)

    async def _seek_to_the_end(self):
        async with self._lock:
            for each in await self._seek("latest"):
                each.end("skipped by a seek")

    async def _trim(self):
        async with self._lock:
            topic = await self.log.describe_topic(self._random.choice(TOPICS))
            chosen = self._random.choice(topic.partitions)
            before = self._random.randint(chosen.start_offset, chosen.high_watermark)
            await self.log.trim_topic(topic.name, before, partition=chosen.partition)
            await self._note_starts(topic.name)

    async def _retention(self):
        async with self._lock:
            name = self._random.choice(TOPICS)
            await self.log.alter_topic(name, retention_records=2)
            await asyncio.sleep(3)  # for the cleaner
            await self.log.alter_topic(name, retention_records=0)
            await self._note_starts(name)

    async def _note_starts(self, name):
        partitions = (await self.log.describe_topic(name)).partitions
        for each in self._ledger.present(name):
            if each.position[2] < partitions[each.position[1]].start_offset:
                each.erase("trimmed")

    async def _recreation(self):
        async with self._lock:
            await self.log.delete_topic(name := self._random.choice(TOPICS))
            for each in self._ledger.present(name):
                each.erase("deleted with its topic")
            await self.log.create_topic(name, self._random.choice([1, 2]))

    async def _redaction(self):
        async with self._lock:
            present = self._ledger.present()
            for each in self._random.sample(present, len(present) // 2):
                await self.log.redact(*each.position)
                each.erase("redacted")
                each.ended_s, each.why_ended = each.ended_s + 10, "redacted"  # a worker may have fetched it

    async def _pause(self):
        began_s = time.monotonic()
        await self.log.pause_group(QUEUE, 5_000)
        self._ledger.pause = time.monotonic(), began_s + 5
        if self._random.random() < 0.5:
            await self._resume()

    async def _resume(self):
        self._ledger.pause = 0, 0
        await self.log.resume_group(QUEUE)

    async def _lost_session(self):
        outage_s = self._random.choice([0, 1, 1.5 * SESSION_MS / 1000])
        self._ledger.fault_s = time.monotonic() + outage_s
        await self._faults.cut_members(outage_s)

    async def _failover(self):
        self._step_down()

    def _step_down(self):
        """End the leadership. The node elects itself again, and knows only what the log says."""
        if self.log._node is not None and (consensus := group_of(self.log).consensus).is_leader:
            self._ledger.fault_s = time.monotonic() + 1
            consensus._on_event(consensus.replica.engine.step_down)

    async def _restore(self):
        await self._dismiss()
        name = f"restored-{next(self._numbers)}"
        target = open_target(str(self._root / f"backups-{name}"))
        backup = await BackupMaker(ClusterReader(self.log), target, 0, lambda *_: None).make()
        await self.log.close()
        with blocking_allowed():
            restore(backup, target, self._root / name, "n1", backup.cluster, lambda *_: None)
        await self._open(name)
        await self._subscription()

    # The end.

    async def _finish(self):
        await self._employ([TOPICS, TOPICS])
        await self._resume()
        self._is_ending = time.monotonic() + 15  # from then on, no backlog makes a job late
        await asyncio.sleep(15)
        async with self._lock:
            await self._redrive()
        await asyncio.sleep(max(DELAYS_S) + 10)
        self._check_workers()
        missing = [each for each in self._ledger.jobs if each.must_run]
        assert not missing, f"jobs were lost: {missing}"
        group = await self.log.describe_group(QUEUE)
        assert (group.lag, group.queue.delayed) == (0, 0)
        await self._dismiss()
        hidden = [each for each in group_of(self.log).machine.topics if each.name.startswith(PREFIX)]
        current = [f".{each.topic_id}" for each in await self.log.list_topics()]
        for topic in [each for each in hidden if each.name.endswith(tuple(current))]:
            assert all(each.start_offset == each.next_offset for each in topic.partitions), "timers are left"


def play(random, reached, **choices):
    with tempfile.TemporaryDirectory(prefix="quorumlog-jobs-", dir=MEMORY) as root, closing(World()) as world:
        world.run(Run(random, reached, Path(root), **choices).play())
        assert not world.problems, world.problems


_QUEUE = "node.service.group.queue."
THRESHOLDS = {
    f"{_QUEUE}queue_partition.CROWDED": (1, 3),  # then retries get timers
    f"{_QUEUE}queue_partition.READ_AHEAD": (1,),
    f"{_QUEUE}scheduler.REOPENED_MAX": (2,),  # then due timers wait in lane 0
    f"{_QUEUE}timer_lanes.TIMERS_MAX": (1, 2),
    f"{_QUEUE}timer_lanes._READ_BYTES": (1,),
}
PATHS = dict.fromkeys(f"{kind}, {event}" for kind, event in product(KINDS, EVENTS))


MODEL = Model("jobs", play, THRESHOLDS, PATHS, gate_runs=40)
