"""A program that writes in a loop: `python -m bench.load.plain JOB`. It ends when its stdin is closed.

JOB      {"api": "plain" or "async", "addresses", "target"}: to a cluster
         {"api": "plain" or "async", "directory", "target"}: to an embedded log
         {"api": "sqlite3", "directory"}: a row and a commit for each write
-> {}    it is connected
order    {"call": "submit", "send", "jobs", "ack" or "replay", "count"}; "jobs" fills a queue in one call,
         and works it off; "ack" also waits for each acknowledgement; "replay" reads the last records
answer   {"elapsed_s", "cpu_s", "times_s": [...]}; only "send" and "ack" have latencies

Both APIs run on asyncio's own event loop, as in a program that does not choose one.
"""

from __future__ import annotations

import json
import sqlite3
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, TypeAlias

import quorumlog
from quorumlog.client import AsyncClient, Client
from quorumlog.client.base.loop_thread import LoopThread

Work: TypeAlias = Callable[[str, int], list[float]]
_PAYLOAD = bytes(100)


def _timed(write: Callable[[], object], count: int) -> list[float]:
    times_s = []
    for _ in range(count):
        began_s = time.perf_counter()
        write()
        times_s.append(time.perf_counter() - began_s)
    return times_s


@contextmanager
def _plain(job: dict[str, Any]) -> Iterator[Work]:
    topic = job["target"]
    client = quorumlog.open(job["directory"]) if "directory" in job else Client(job["addresses"])
    with client, client.producer() as producer:
        if "directory" in job:
            client.create_topic(topic)

        def work(call: str, count: int) -> list[float]:
            if call == "send":
                return _timed(lambda: producer.send(topic, _PAYLOAD), count)
            if call == "replay":
                with client.consumer(topic, start=-count, end="latest") as consumer:
                    assert sum(1 for _ in consumer) == count
                return []
            if call in ("jobs", "ack"):
                name = client.create_topic(uuid.uuid4().hex).name
                producer.send_many(name, [_PAYLOAD] * count)
                with client.queue(name, group=name) as queue:
                    if call == "ack":
                        return _timed(lambda: next(queue).ack(), count)
                    for _ in range(count):
                        next(queue).ack_nowait()
                return []
            for _ in range(count):
                producer.submit(topic, _PAYLOAD)
            producer.flush()
            return []

        yield work


@contextmanager
def _async(job: dict[str, Any]) -> Iterator[Work]:
    topic = job["target"]
    client = quorumlog.open_async(job["directory"]) if "directory" in job else AsyncClient(job["addresses"])
    producer = client.producer()

    async def work(call: str, count: int) -> list[float]:
        times_s = []
        if call == "send":
            for _ in range(count):
                began_s = time.perf_counter()
                await producer.send(topic, _PAYLOAD)
                times_s.append(time.perf_counter() - began_s)
        elif call == "replay":
            async with client.consumer(topic, start=-count, end="latest") as consumer:
                assert sum([1 async for _ in consumer]) == count
        elif call in ("jobs", "ack"):
            name = (await client.create_topic(uuid.uuid4().hex)).name
            await producer.send_many(name, [_PAYLOAD] * count)
            async with client.queue(name, group=name) as queue:
                for _ in range(count):
                    if call == "jobs":
                        (await anext(queue)).ack_nowait()
                        continue
                    began_s = time.perf_counter()
                    await (await anext(queue)).ack()
                    times_s.append(time.perf_counter() - began_s)
        else:
            for _ in range(count):
                await producer.submit(topic, _PAYLOAD)
            await producer.flush()
        return times_s

    # In a thread, so that the loop keeps running between orders.
    thread = LoopThread()
    thread.run(client.connect())
    try:
        if "directory" in job:
            thread.run(client.create_topic(topic))
        yield lambda call, count: thread.run(work(call, count))
    finally:
        thread.run(client.close())
        thread.stop()


@contextmanager
def _sqlite3(job: dict[str, Any]) -> Iterator[Work]:
    Path(job["directory"]).mkdir(parents=True)
    with closing(sqlite3.connect(Path(job["directory"], "log.db"), isolation_level=None)) as database:
        database.executescript(
            "pragma journal_mode = wal; pragma synchronous = full;"
            "create table log (position integer primary key, value blob);"
            "create table jobs (position integer primary key, value blob)"
        )
        insert = "insert into log (value) values (?)"
        select = "select * from log where position > (select max(position) from log) - ?"
        take = "delete from jobs where position = (select min(position) from jobs) returning value"

        def work(call: str, count: int) -> list[float]:
            if call == "send":
                return _timed(lambda: database.execute(insert, (_PAYLOAD,)), count)
            if call == "ack":
                database.executemany("insert into jobs (value) values (?)", [(_PAYLOAD,)] * count)
                return _timed(lambda: database.execute(take).fetchall()[0], count)
            assert sum(1 for _ in database.execute(select, (count,))) == count
            return []

        yield work


def main() -> None:
    """Carry out orders until there are no more."""
    job = json.loads(sys.argv[1])
    with {"plain": _plain, "async": _async, "sqlite3": _sqlite3}[job["api"]](job) as work:
        print("{}", flush=True)
        for order in map(json.loads, sys.stdin):
            began_s, cpu_s = time.perf_counter(), time.process_time()
            times_s = work(order["call"], order["count"])
            elapsed_s, cpu_s = time.perf_counter() - began_s, time.process_time() - cpu_s
            print(json.dumps({"elapsed_s": elapsed_s, "cpu_s": cpu_s, "times_s": times_s}), flush=True)


if __name__ == "__main__":
    main()
