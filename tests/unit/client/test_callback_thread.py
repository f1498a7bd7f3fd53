"""Starting and ending the threads that run callbacks for the shared event loop."""

import subprocess
import sys

import pytest


def run(program, *arguments):
    command = [sys.executable, "-c", program, *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)


def test_the_loop_starts_no_thread_while_the_caller_may_hold_a_lock():
    ran = run("""
import threading
from quorumlog.client.base.callback_thread import CallbackThread
from quorumlog.client.base.loop_thread import LoopThread
done = threading.Event()
async def submit():
    before = threading.active_count()
    CallbackThread("test").submit(done.set)
    return threading.active_count() - before
print(LoopThread.shared().run(submit()), done.wait(20))
""")
    assert ran.stdout == "0 True\n"


@pytest.mark.slow
def test_callbacks_survive_sys_exit_and_a_hung_one_is_reported_at_exit(tmp_path):
    program = """
import sys, threading, quorumlog
from quorumlog.client.base import callback_thread
callback_thread._EXIT_WAIT_S = 0.1
seen, hangs = [], threading.Event()
log = quorumlog.open(sys.argv[1])
log.ensure_topic("t")
producer = log.producer(on_delivery=lambda *_: sys.exit(seen.append(1)))
producer.send_many("t", [b"a", b"b", b"c"])
print(len(seen))
producer.submit("t", b"d", on_delivery=lambda *_: (hangs.set(), threading.Event().wait()))
hangs.wait()
"""
    ran = run(program, tmp_path / "log")
    assert ran.stdout == "3\n"
    assert ran.stderr.count("thread quorumlog-on-delivery have finished") == 1
