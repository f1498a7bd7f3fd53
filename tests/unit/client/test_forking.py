"""Forked children: each lives, whatever its parent had open, and no call of it waits for ever.

Each program runs in a process of its own, because the one that runs the tests has threads of gRPC already.
"""

from __future__ import annotations

import asyncio
import sys

import pytest

from tests.support.fake_node import FakeCluster
from tests.support.waiting import UNIT_S
from tests.unit.client.conftest import addresses

CHILDREN = 30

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

servers, path, children = sys.argv[1], sys.argv[2], int(sys.argv[3])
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
    "an inherited client says so": """
client = use(servers)
producer = client.producer()
producer.send("one", b"value")
consumer = client.consumer("one")
consumer.getone()
def work():
    calls = client.list_topics, producer.flush, consumer.getone, lambda: producer.send("one", b"value")
    return sum(raises(call) for call in calls)
print(forked(work, children))
consumer.close()
client.close()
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
    "a client of the child's own says at once that gRPC cannot start again": """
client = use(servers)
print(forked(lambda: raises(use, servers), children))
client.close()
""",
    "a client of the child's own says so after the parent has closed its own, too": """
use(servers).close()
print(forked(lambda: raises(use, servers), children))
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
client.close()
""",
    "multiprocessing": """
client = use(servers)
def work():
    sys.exit(raises(client.list_topics))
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
}


@pytest.mark.parametrize("program", [pytest.param(program, id=name) for name, program in PROGRAMS.items()])
@pytest.mark.sample(8)
async def test_a_fork(cluster: FakeCluster, program: str, tmp_path: object) -> None:
    servers = ",".join(addresses(cluster))
    own_work = "own works" in program or "quorumlog.open" in program or "use(servers).close()" in program
    children = 5 if own_work else CHILDREN
    arguments = ["-c", START + program, servers, f"{tmp_path}/log", str(children)]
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
