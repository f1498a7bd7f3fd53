"""However a queue worker is stopped, it takes no new job and acknowledges those that it finishes."""

import signal
import subprocess
import sys

import pytest

import quorumlog
from tests.support.waiting import UNIT_S

WORKER = """
import asyncio, signal, sys, threading, time, quorumlog
path, flavour, kind, how = sys.argv[1:]
def note(text):
    sys.stdout.write(text + "\\n"); sys.stdout.flush()
released = threading.Event()
threading.Thread(target=lambda: sys.stdin.readline() and released.set(), daemon=True).start()
def plain(job):
    note("started"); released.wait()
    if flavour == "sync":
        producer.send("results", b"done")
async def coroutine(job):
    note("started")
    while not released.is_set():
        await asyncio.sleep(0.01)
async def main():
    async with quorumlog.open_async(path) as log, log.queue("jobs", group="g", concurrency=2) as queue:
        await queue.run(globals()[kind])
signal.signal(signal.SIGINT, signal.default_int_handler)
if flavour == "async":
    asyncio.run(main())
with quorumlog.open(path) as log, log.queue("jobs", group="g", concurrency=2) as queue:
    producer = log.producer()
    producer.send("results", b"first")
    if how == "close the client":
        signal.signal(signal.SIGINT, lambda *_: log.close())
    if how == "exit":
        signal.signal(signal.SIGINT, lambda *_: sys.exit())
    queue.run(globals()[kind])
"""


@pytest.mark.parametrize(
    ("flavour", "kind", "how"),
    [
        *(("sync", "plain", how) for how in ("Ctrl-C", "twice", "close the client", "exit")),
        *(("sync", "coroutine", how) for how in ("Ctrl-C", "twice")),
        *(("async", "plain", how) for how in ("Ctrl-C", "twice")),
        ("async", "coroutine", "Ctrl-C"),
    ],
)
@pytest.mark.sample(3)
def test_a_signal_in_the_middle_of_two_jobs(tmp_path, flavour, kind, how):
    with quorumlog.open(tmp_path) as log:
        log.create_topic("jobs")
        log.create_topic("results")
        log.producer().send_many("jobs", [b"job"] * 6)
    command = [sys.executable, "-c", WORKER, tmp_path, flavour, kind, how]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as worker:
        try:
            assert [worker.stdout.readline() for _ in range(2)] == [b"started\n"] * 2
            worker.send_signal(signal.SIGINT)
            is_hurried = (flavour, kind) == ("async", "coroutine")
            with pytest.raises(subprocess.TimeoutExpired):
                worker.wait(0.2 if is_hurried else 1.5)
            if how == "twice":
                worker.send_signal(signal.SIGINT)
            else:
                worker.stdin.write(b"\n")
            worker.wait(20 * UNIT_S)
            assert worker.stdout.read() == b""
        finally:
            worker.kill()
    with quorumlog.open(tmp_path) as log:
        assert log.describe_group("g").lag == (6 if how == "twice" else 4)
