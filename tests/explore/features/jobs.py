"""A model of queues: each kind of job meets each thing that can happen to one, beside faults.

Each round sends jobs of all kinds, and then lets one event happen. job_ledger.py checks every delivery. At
the end, every job that is still wanted must run on time, and nothing may be left waiting.

A worker's outcome and an operator's change each take a lock, so the ledger knows their order. Faults do not.
"""

import asyncio
import sys
import time
from contextlib import suppress
from dataclasses import replace
from itertools import count, product

from quorumlog.client import InvalidRequest, OutcomeUnknown, UnknownTopic
from quorumlog.proto.dead_letters import Origin
from tests.explore.client.model import Model
from tests.explore.features.housekeeping import AGE_S, COMPACTED, LIMITS, Housekeeping, repeated
from tests.explore.features.job_ledger import KINDS, Job, Ledger
from tests.explore.features.scene import scene_of

EVENTS = (
    *("subscription", "weights", "pause", "lost session", "failover", "added partition", "recreation"),
    *("seek back", "seek forward", "trim to the offset", "trim forward", *LIMITS, "compaction", "redaction"),
    *("copy", "restored topic", "restored cluster"),
)
QUEUE, DEAD = "q", "dead"
SETTINGS = {"plain": {}, "compacted": COMPACTED}  # by topic
SESSION_MS = 3_000
LATE_S = 2.5
DELAYS_S = 1.5, 3.9, 7.9, 15  # 7.9 s passes through four lanes
ROUNDS = 1, 3, 4  # a later limit may excuse the loss of a job that has become ready meanwhile


class Run:
    def __init__(self, scene, random, reached, kinds, events):
        self._scene, self._random, self._reached = scene, random, reached
        self._kinds, self._events = kinds, events
        self._ledger, self._numbers = Ledger(scene), count()
        self._topics = list(SETTINGS)  # and their copies
        self._workers = []  # each a queue, its task and its topics
        self._redriven = 0  # the dead letters before this offset
        self._punctual_from_s = None  # at the end, when no backlog makes a job late any more
        self._lock = asyncio.Lock()
        self._client = self._housekeeping = None

    async def play(self, first):
        await self._connect()
        await self._housekeeping.begin()
        await self._housekeeping.create(DEAD, 1, retention="1d")
        for name in SETTINGS:
            await self._create(name)
        if self._random.random() < 0.7:
            await self._introduce_topics()
        else:  # no worker has run yet
            for name in SETTINGS:
                await self._send("delayed", name)
        for number in range(self._random.choice(ROUNDS)):
            await self._round(first if first and not number else self._random.choice(self._events))
        await self._finish()
        await self._client.close()

    async def _introduce_topics(self):
        await self._employ([self._topics])
        await asyncio.sleep(0.3)
        await self._subscription()

    async def _connect(self):
        self._client = self._scene.client()
        await self._client.connect()
        self._housekeeping = Housekeeping(self._scene, self._client)

    async def _create(self, name):
        await self._housekeeping.create(name, self._random.choice([1, 2]), **SETTINGS[name])

    async def _round(self, event):
        random = self._random
        await self._scene.beside_a_fault(self._send_all())
        for each in self._ledger.jobs.values():
            if each.is_in_its_state:
                self._reached[f"{each.kind}, {event}"] += 1
                each.met += (event,)
        began_s = time.monotonic()
        if event in LIMITS:
            await self._scene.beside_a_fault(self._limit(event))
        elif event in ("lost session", "failover", "copy", "restored topic", "restored cluster"):
            await getattr(self, "_" + event.replace(" ", "_"))()
        else:
            await self._scene.beside_a_fault(getattr(self, "_" + event.replace(" ", "_"))())
        subscribed = {topic for _, _, topics in self._workers for topic in topics}
        self._ledger.expect_notices(subscribed, may_be_lost=self._scene.healed_s > began_s)
        await asyncio.sleep(random.choice([0, 0, 1, 5]))
        self._check_workers()

    async def _send_all(self):
        random = self._random
        sent = [await self._send(kind) for kind in random.sample(2 * self._kinds, 2 * len(self._kinds))]
        await asyncio.sleep(random.choice([0, 0.5, 2]))
        async with self._lock:
            for each in sent:
                if each.kind == "cancelled":
                    await self._cancel(each)
            await self._redrive()

    async def _send(self, kind, topic=None):
        random, value = self._random, b"%d" % next(self._numbers)
        is_delayed = kind == "delayed" or random.random() < (0.7 if kind == "cancelled" else 0.15)
        delay_s = random.choice(DELAYS_S) if is_delayed and kind != "ordinary" else 0
        topic, key = topic or random.choice(list(SETTINGS)), random.choice([value, b"ada", b"ada"])
        async with self._lock:
            job = self._ledger.add(Job(kind, topic, value, key, time.monotonic() + delay_s))
            sender = self._client.queue(*SETTINGS, group=QUEUE)
            sent = await sender.send(value, key, delay=f"{delay_s}s", topic=topic)
            job.place, job.due_by_s = (sent.partition, sent.offset), time.monotonic() + delay_s
        return job

    async def _cancel(self, job):
        try:
            is_cancelled = await self._client.cancel_job(QUEUE, job.topic, *job.place)
        except InvalidRequest:  # a recreated topic that no worker has read yet
            if job.topic in await self._queue_topics():
                raise
            return
        if is_cancelled:
            job.end("cancelled")
        else:
            is_deletable = job.may_be_deleted or job.may_be_replaced
            assert is_deletable or not job.must_run, f"a job that has not run cannot be cancelled: {job}"

    async def _queue_topics(self):
        return {each.topic for each in (await self._group()).partitions}

    async def _group(self):
        return await self._client.describe_group(QUEUE, consistency="linearizable")

    # Workers.

    async def _employ(self, subscriptions):
        await self._dismiss()
        for topics in map(tuple, subscriptions):
            queue = self._client.queue(
                *topics, group=QUEUE, dead_letters=DEAD, session_timeout_ms=SESSION_MS, on_gap=self._on_gap
            )
            await queue.__aenter__()
            self._workers.append((queue, asyncio.create_task(self._work(queue, topics)), topics))
            await asyncio.sleep(0)  # its loop begins

    def _on_gap(self, place, first, after):
        self._ledger.gaps.append((*place, range(first, after)))

    async def _dismiss(self):
        while self._workers:
            queue, task, _ = self._workers.pop()
            await queue.close()
            await task
            await queue.__aexit__(None, None, None)

    def _check_workers(self):
        for _, task, _ in self._workers:
            assert not task.done() or task.result(), "a worker has stopped"

    async def _work(self, queue, topics):
        async for job in queue:
            at_s = time.monotonic()
            async with self._lock:  # the ledger may not know the job yet
                expected = self._ledger.check(job, topics, at_s)
            if self._punctual_from_s is None:
                await asyncio.sleep(self._random.choice([0, 0, 0.1, 1.5]))
            elif (due_s := max(expected.due_by_s, expected.retry_s and expected.retry_by_s)) > (
                self._punctual_from_s
            ):
                assert at_s < due_s + LATE_S, f"a job is {at_s - due_s:.1f} s late: {expected}"
            async with self._lock:
                try:
                    await self._settle(job, expected)
                except OutcomeUnknown:  # it may wait for a retry
                    expected.must_run, expected.retry_by_s = False, time.monotonic() + max(DELAYS_S)

    async def _settle(self, job, expected):
        fails = not (expected.has_failed or self._punctual_from_s or job.is_lost)
        if fails and expected.kind == "retried":
            delay_s = self._random.choice(DELAYS_S)
            expected.has_failed = job.attempt > self._random.randint(0, 2)
            retry_s = time.monotonic() + delay_s
            if self._random.random() < 0.15:
                self._scene.depose_leader_soon()
            if await job.nack(delay=f"{delay_s}s"):
                expected.retry_s, expected.retry_by_s = retry_s, time.monotonic() + delay_s
        elif fails and expected.kind == "redriven":
            expected.has_failed = True
            if await job.term():
                expected.complete()
        elif await job.ack():
            expected.complete()
        else:  # it has run, and may run again
            expected.must_run = False

    async def _records(self, topic):
        async with self._client.consumer(topic, end="latest", consistency="linearizable") as consumer:
            return [each async for each in consumer]

    async def _redrive(self):
        letters = [each for each in await self._records(DEAD) if each.offset >= self._redriven]
        await repeated(self._client.redrive_group, QUEUE)
        for letter in letters:
            self._redriven = letter.offset + 1
            if letter.value:  # the others are of records that were redacted
                job = self._ledger.jobs[Origin.of(letter.headers).topic, letter.value]
                assert job.why_ended != "redacted", f"a dead letter has outlived the redaction of {job}"
                job.is_erased = False
                job.revive(job.runs + 1)

    # Events.

    async def _subscription(self):
        first, *others = self._topics
        choices = [[self._topics], [[first]], [others], [[first], others], [[first], self._topics], []]
        await self._employ(self._random.choice(choices))

    async def _weights(self):
        weights = {self._random.choice([*SETTINGS, "*"]): 9}
        await repeated(self._client.configure_group, QUEUE, weights=weights)

    async def _pause(self):
        began_s = time.monotonic()
        await repeated(self._client.pause_group, QUEUE, 5_000)
        self._ledger.pause = time.monotonic(), began_s + 5
        if self._random.random() < 0.5:
            await self._resume()

    async def _resume(self):
        self._ledger.pause = 0, 0
        await repeated(self._client.resume_group, QUEUE)

    async def _lost_session(self):
        await self._scene.fault("cut off")

    async def _failover(self):
        await self._scene.fault(self._random.choice(["kill", "isolate", "transfer"]))

    async def _added_partition(self):
        topic = await self._client.describe_topic(self._random.choice(list(SETTINGS)))
        with suppress(InvalidRequest):  # a retry
            await repeated(self._client.add_partitions, topic.name, len(topic.partitions) + 1, force=True)

    async def _recreation(self):
        async with self._lock:
            with suppress(UnknownTopic):  # a retry
                await repeated(self._client.delete_topic, name := self._random.choice(list(SETTINGS)))
            for each in self._ledger.present(name):
                each.erase("deleted with its topic")
            await self._create(name)

    async def _partitions(self, name):
        return (await self._client.describe_topic(name, consistency="linearizable")).partitions

    def _jobs_in(self, topic, partition, offsets):
        placed = (each for each in self._ledger.present(topic) if each.place[0] == partition)
        return [each for each in placed if each.place[1] in offsets]

    async def _seek_back(self):
        """Replay the last jobs of each partition, or none."""
        async with self._lock:
            offsets = {}
            for (topic, number), committed in sorted((await self._group()).offsets.items()):
                start = min((await self._partitions(topic))[number].start_offset, committed)
                offsets[topic, number] = max(start, committed - self._random.choice([0, 2, 9]))
            await repeated(self._client.seek_group, QUEUE, offsets)
            for (topic, number), offset in offsets.items():
                for each in self._jobs_in(topic, number, range(offset, sys.maxsize)):
                    each.revive(max(1, each.runs), must_run=each.must_run or each.why_ended == "completed")

    async def _seek_forward(self):
        async with self._lock:
            await repeated(self._client.seek_group, QUEUE, "latest", waiting_jobs=(choice := self._choice()))
            topics = await self._queue_topics()
            for each in self._ledger.present():
                if each.topic in topics and choice == "drop":
                    each.end("skipped by a seek")
                elif each.topic in topics and each.waits_until_s < time.monotonic():
                    each.must_run = False

    def _choice(self):
        return self._random.choice(["keep", "drop"])

    async def _trim_to_the_offset(self):
        """Delete what the queue has finished."""
        async with self._lock:
            for (topic, number), committed in sorted((await self._group()).offsets.items()):
                await repeated(self._client.trim_topic, topic, committed, partition=number)
                for each in self._jobs_in(topic, number, range(committed)):
                    if each.waits_until_s < time.monotonic():
                        each.allow_deletion()

    async def _trim_forward(self):
        async with self._lock:
            topic = self._random.choice(list(SETTINGS))
            chosen = self._random.choice(await self._partitions(topic))
            before = self._random.randint(chosen.start_offset, chosen.high_watermark)
            plan = await self._client.trim_topic(topic, before, partition=chosen.partition, dry_run=True)
            await repeated(self._client.trim_topic, topic, plan, waiting_jobs=(choice := self._choice()))
            for each in self._jobs_in(topic, chosen.partition, range(before)):
                if choice == "drop" and before > chosen.start_offset:
                    each.erase("trimmed")
                if choice == "drop" or each.waits_until_s < time.monotonic():
                    each.allow_deletion()

    async def _limit(self, name):
        retries_s = {each: each.retry_s for each in self._ledger.present()}  # a worker may reject one later
        until_s = await self._housekeeping.limit("plain", name)
        age_s = AGE_S if name.endswith("age") else 0
        for each in self._ledger.present(None if name.startswith("log") else "plain"):
            is_old = each.due_s + age_s < until_s and retries_s[each] < until_s
            if is_old or name == "log retention by size":  # that protects the disks
                each.allow_deletion()

    async def _compaction(self):
        waits_s = {each: each.waits_until_s for each in self._ledger.present("compacted")}
        until_s = await self._housekeeping.compact("compacted")
        for each, waits_until_s in waits_s.items():
            each.may_be_replaced |= waits_until_s < until_s

    async def _redaction(self):
        async with self._lock:
            topic = self._random.choice(list(SETTINGS))
            if self._random.random() < 0.5 or topic == "compacted":  # there, a position erases the key too
                await repeated(self._client.redact_key, topic, b"ada")
                erased = [each for each in self._ledger.present(topic) if each.key == b"ada"]
            else:
                starts = [each.start_offset for each in await self._partitions(topic)]
                stored = [job for job in self._ledger.present(topic) if job.place[1] >= starts[job.place[0]]]
                for each in (erased := self._random.sample(stored, len(stored) // 2)):
                    await repeated(self._client.redact, topic, *each.place)
            for each in erased:
                each.erase("redacted")
                each.ended_s, each.why_ended = each.ended_s + 10, "redacted"  # a worker may have fetched it

    async def _copy(self):
        await self._adopt(self._housekeeping.copy)

    async def _restored_topic(self):
        await self._adopt(self._housekeeping.restore_topic)

    async def _adopt(self, make_copy):
        """Each record of a topic's copy is a job again, which is due when the original is."""
        async with self._lock:
            began_s = time.monotonic()
            self._topics.append(name := await make_copy(source := self._random.choice(list(SETTINGS))))
            for record in await self._records(name):
                original = self._ledger.jobs[source, record.value]
                copy = Job(original.kind, name, record.value, record.key, original.due_s, has_failed=True)
                due_by_s = original.due_by_s + time.monotonic() - began_s
                self._ledger.add(replace(copy, place=record[1:3], due_by_s=due_by_s))
        await self._introduce_topics()

    async def _restored_cluster(self):
        await self._dismiss()
        await self._housekeeping.restore_cluster()
        await self._connect()
        await self._subscription()

    # The end.

    async def _finish(self):
        await self._employ([self._topics, self._topics])
        await self._resume()
        self._punctual_from_s = time.monotonic() + 6
        async with self._lock:
            await self._redrive()
        waits = [max(each.due_by_s, each.retry_by_s) for each in self._ledger.present() if each.runs]
        await asyncio.sleep(max([self._punctual_from_s, *waits]) + LATE_S - time.monotonic())
        self._check_workers()
        self._ledger.check_all_have_run()
        group = await self._group()
        assert (group.lag, group.queue.delayed) == (0, 0), "the queue counts jobs that no worker gets"
        await self._dismiss()


def play(random, reached, kinds=KINDS, events=None, first=None):
    with scene_of(random) as scene:
        scene.cluster.run(Run(scene, random, reached, kinds, events or EVENTS).play(first))


_QUEUE = "node.service.group.queue."
THRESHOLDS = {
    "node.machine.group.settled.FEW_RUNS": (0, 2),
    f"{_QUEUE}queue_partition.CROWDED": (1, 3),  # then retries get timers
    f"{_QUEUE}queue_partition.READ_AHEAD": (1,),
    f"{_QUEUE}scheduler.REOPENED_MAX": (2,),  # then due timers wait in lane 0
    f"{_QUEUE}timer_lanes.TIMERS_MAX": (1, 2),
    f"{_QUEUE}timer_lanes._READ_BYTES": (1,),
}
PATHS = dict.fromkeys(f"{kind}, {event}" for kind, event in product(KINDS, EVENTS))

MODEL = Model("jobs", play, THRESHOLDS, PATHS, gate_runs=40, kind="features")
