"""Forked children: each lives, whatever its parent had open, and no call of it waits for ever.

Each program runs in a process of its own, because the one that runs the tests has threads of gRPC already.
"""

from __future__ import annotations

import asyncio
import sys

import pytest

from tests.support.client.clusters import RealCluster, addresses
from tests.support.waiting import UNIT_S

CHILDREN = 30

# The package's hooks do not run in the child, as after a fork in C.
NO_HOOKS = """
import os, sys
def register(register=os.register_at_fork, **hooks):
    if sys._getframe(1).f_globals["__name__"].startswith("quorumlog."):
        hooks["after_in_child"] = lambda: None
    register(**hooks)
os.register_at_fork = register
"""

START = """
import collections, multiprocessing, os, sys
from quorumlog.client import Client, ForkedClient
import quorumlog

def use(servers):
    client = Client(servers)
    client.connect()
    client.list_topics()
    return client

def forked(work, children):
    '''How many children ended with which code; a signal is negative.'''
    ended = collections.Counter()
    for _ in range(children):
        pid = os.fork()
        if pid == 0:
            sys.exit(work())  # as any program ends: with the end of the interpreter
        ended[os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])] += 1
    return dict(ended)

def raises(call, *arguments):
    try:
        call(*arguments)
    except ForkedClient:
        return 0
    return 1

def needs_wire(call, *arguments):
    return raises(call, *arguments) ^ has_wire

servers, path, children, has_wire = sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4] == "True"
"""

PROGRAMS = {
    "a child of an open client lives": """
client = use(servers)
producer = client.producer()
producer.submit("one", b"value")
print(forked(lambda: 0, children))
producer.close()
client.close()
""",
    "a client and its producer work, and a consumer stays with the parent": """
client = use(servers)
producer = client.producer(linger_ms=60_000)
producer.submit_many("one", [b"first", b"second"])
producer.flush()
consumer = client.consumer("one")
consumer.getone()
producer.submit("t", b"of the parent")
def work():
    if producer.pending:
        return 9
    calls = client.list_topics, lambda: (producer.submit("one", b"child"), producer.flush())
    return sum(map(needs_wire, calls[:2 if has_wire else 1])) + raises(consumer.getone)
ended = forked(work, children)
producer.flush()
assert [each.value for each in client.consumer("t", end="latest")] == [b"of the parent"]
assert client.end_offsets("one")[0] == 2 + children * has_wire
print(ended)
consumer.close()
client.close()
""",
    "an AsyncClient that the parent has used works on another loop": """
import asyncio
client = quorumlog.AsyncClient(servers)
producer, loop = client.producer(), asyncio.new_event_loop()
loop.run_until_complete(producer.send("one", b"value"))
async def send():
    async with client:
        await producer.send("one", b"value")
print(forked(lambda: needs_wire(lambda: asyncio.run(send())), children))
loop.run_until_complete(client.close())
""",
    "a fork waits until the loop is between two callbacks": """
import threading, time
client, lock, entered = Client(servers), threading.Lock(), threading.Event()
def hold():
    with lock:
        entered.set()
        time.sleep(0.1)
client._thread.call_soon(hold)
entered.wait()
print(forked(lambda: int(lock.locked()), children))
""",
    "a serializer that a thread of the parent was running is free": """
import threading
entered, parent = threading.Event(), os.getpid()
def serialize(value):
    if os.getpid() == parent:
        entered.set()
        threading.Event().wait()
    return value
producer = Client(servers).producer(value_serializer=serialize)
threading.Thread(target=producer.send, args=("one", b"value"), daemon=True).start()
entered.wait()
print(forked(lambda: producer.send("one", b"value") and producer.close() or 0, children))
""",
    "an inherited client is left to the parent": """
with use(servers) as client, client.producer() as producer:
    producer.send("one", b"value")
    pid = os.fork()
    if pid == 0:
        sys.exit(0)  # leaves the blocks
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    producer.send("one", b"value")
print({code: children})
""",
    "a client of the child's own needs the fast wire": """
client = use(servers)
print(forked(lambda: needs_wire(use, servers), children))
client.close()
""",
    "a client of the child's own needs it after the parent has closed its own, too": """
use(servers).close()
print(forked(lambda: needs_wire(use, servers), children))
""",
    "a client of the child's own works when the parent had none": """
print(forked(lambda: use(servers).close() or 0, children))
""",
    "a child destroys nothing of gRPC that its parent made": """
import gc, grpc.aio._call
client = use(servers)
async def settled():  # what waits for an answer keeps the client from being destroyed
    await client._client._connection._discovery
client._thread.run(settled())
def work():
    def destroyed(_):
        os._exit(7)  # now and then it would crash
    grpc.aio.Channel.__del__ = grpc.aio._call.Call.__del__ = destroyed
    global client
    del client
    gc.collect()
    return 0
print(forked(work, children))
client.list_topics()
client.close()
""",
    "nor of a client that its parent had dropped but not collected": """
import gc, signal
gc.disable()
use(servers)
def work():
    signal.alarm(20)
    gc.collect()
    return 0
print(forked(work, children))
use(servers).close()
""",
    "nor of one that its parent had closed but not collected": """
import gc, signal
gc.disable()
use(servers).close()
def work():
    signal.alarm(20)
    gc.collect()
    return 0
print(forked(work, children))
""",
    "threads of a child that was forked in C submit at once": """
import ctypes, threading, time
client = Client(servers)
producer = client.producer()
def work():
    threads = [threading.Thread(target=producer.submit, args=("one", b"child")) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return producer.close() or 0
def is_idle():  # else the loop's thread may be waiting for the GIL, which only Python's own fork repairs
    time.sleep(0.05)
    return sys._current_frames()[client._thread._ident].f_code.co_name == "select"
while not (is_idle() and is_idle()):
    pass
os.fork = ctypes.PyDLL(None).fork
print(forked(work, children))
assert client.end_offsets("one")[0] == 8 * children
""",
    "children draw their own ids": """
import random
client = Client(servers)
def work():
    random.seed(1)
    client.list_topics()
    open(f"{path}-{client._client._connection.random()}", "x").close()
    return client.close() or 0
print(forked(work, children))
""",
    "multiprocessing": """
client = use(servers)
def work():
    sys.exit(needs_wire(client.list_topics))
ended = collections.Counter()
for _ in range(children):
    process = multiprocessing.get_context("fork").Process(target=work)
    process.start()
    process.join()
    ended[process.exitcode] += 1
print(dict(ended))
client.close()
""",
    "an inherited embedded log says so, and one of the child's own works": """
log = quorumlog.open(path)
log.ensure_topic("t")
def work():
    with quorumlog.open(f"{path}-{os.getpid()}") as own:
        own.ensure_topic("t")
    return raises(log.list_topics)
print(forked(work, children))
log.close()
""",
    "a child keeps no lock of an embedded log, which would outlive a killed parent": """
from quorumlog.storage.disk.files import _LOCKS
log = quorumlog.open(path)
(lock,) = _LOCKS
print(forked(lambda: raises(log.list_topics) + len(lock._descriptors), children))
log.close()
""",
}


@pytest.mark.parametrize("program", [pytest.param(program, id=name) for name, program in PROGRAMS.items()])
@pytest.mark.parametrize("start", [START, NO_HOOKS + START], ids=["hooks", "no hooks"])
@pytest.mark.sample(8)
async def test_a_fork(cluster: RealCluster, start: str, program: str, tmp_path: object) -> None:
    servers = ",".join(addresses(cluster))
    children = 3 if "needs_wire" in program or ".close() or" in program or ".open(" in program else CHILDREN
    arguments = ["-c", start + program, servers, f"{tmp_path}/log", str(children), str(cluster.has_wire)]
    process = await asyncio.create_subprocess_exec(
        sys.executable, *arguments, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )
    try:
        async with asyncio.timeout(50 * UNIT_S):
            out, err = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    assert (process.returncode, out.decode().strip()) == (0, f"{{0: {children}}}"), err.decode()
