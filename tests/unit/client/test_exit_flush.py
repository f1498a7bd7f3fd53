"""Programs that close nothing: accepted records are delivered, or reported on stderr."""

from __future__ import annotations

import asyncio
import gc
import sys
import warnings
from pathlib import Path

import pytest

import quorumlog
from quorumlog.client import AsyncClient, Client
from tests.support.client.clusters import RealCluster, addresses
from tests.support.fake_node import FakeCluster
from tests.support.waiting import UNIT_S

COUNT = 1000

PLAIN = """
import sys
from quorumlog.client import Client
client = Client(sys.argv[1])
client.connect()
producer = client.producer(exit_flush_ms=int(sys.argv[2]))
for number in range(1000):
    producer.submit("one", b"%d" % number)
sys.exit(3)
"""
THREAD = """
import sys, threading
from quorumlog.client import Client
client = Client(sys.argv[1])
client.connect()
producer = client.producer(exit_flush_ms=int(sys.argv[2]))
def work():
    threading.main_thread().join()
    for number in range(1000):
        producer.submit("one", b"%d" % number)
threading.Thread(target=work).start()
sys.exit(3)
"""
ASYNCIO = """
import asyncio, sys
from quorumlog.client import AsyncClient
async def main():
    client = AsyncClient(sys.argv[1])
    await client.connect()
    producer = client.producer(exit_flush_ms=int(sys.argv[2]))
    for number in range(1000):
        await producer.submit("one", b"%d" % number)
    sys.exit(3)
"""
RUN = ASYNCIO + "asyncio.run(main())"
CLEANUP = (
    ASYNCIO.replace(
        "    for number",
        "    task = asyncio.create_task(worker(producer)); await asyncio.sleep(0)\n    for number",
    )
    .replace("range(1000)", "range(999)")
    .replace(
        "async def main",
        """async def worker(producer):
    try:
        await asyncio.Event().wait()
    finally:
        await producer.submit("one", b"999")
async def main""",
    )
    + "asyncio.run(main())"
)
LOOP = ASYNCIO + "asyncio.new_event_loop().run_until_complete(main())"
CLOSED_LOOP = (
    ASYNCIO.replace("    sys.exit(3)\n", "")
    + """
loop = asyncio.new_event_loop()
loop.run_until_complete(main())
loop.close()
sys.exit(3)
"""
)


async def run(program: str, *arguments: str, exit_code: int = 3) -> str:
    """Run a program; return its stderr."""
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", program, *arguments, stderr=asyncio.subprocess.PIPE
    )
    async with asyncio.timeout(60 * UNIT_S):
        _, err = await process.communicate()
    assert process.returncode == exit_code, err.decode()
    return err.decode()


@pytest.mark.slow
@pytest.mark.parametrize(
    "program",
    [PLAIN, THREAD, RUN, CLEANUP, LOOP],
    ids=["plain", "thread", "run", "cleanup", "loop"],
)
async def test_what_was_accepted_is_delivered_at_the_end(cluster: RealCluster, program: str) -> None:
    assert await run(program, cluster.nodes["n1"].address, "60000") == ""
    assert cluster.partition("one", 0).next_offset == COUNT


@pytest.mark.slow
@pytest.mark.parametrize("program", [PLAIN, THREAD, RUN, LOOP, CLOSED_LOOP])
@pytest.mark.fake_nodes
async def test_what_cannot_be_delivered_in_time_is_counted_on_stderr(
    cluster: FakeCluster, program: str
) -> None:
    for node in cluster.nodes.values():
        node.opens_nothing = True  # so that nothing is ever sent
    said = await run(program, cluster.nodes["n1"].address, "200", exit_code=120)
    assert said.startswith(f"quorumlog: {COUNT} records were ")
    assert cluster.partition("one", 0).next_offset == 0


@pytest.mark.slow
@pytest.mark.parametrize("flavour", ["plain", "asyncio"])
async def test_an_embedded_log_that_is_not_closed_keeps_everything(tmp_path: Path, flavour: str) -> None:
    plain = PLAIN.replace("from quorumlog.client import Client", "import quorumlog")
    plain = plain.replace("Client(", "quorumlog.open(").replace(
        "client.connect()", 'client.create_topic("one")'
    )
    run_ = RUN.replace("from quorumlog.client import AsyncClient", "import quorumlog")
    run_ = run_.replace("AsyncClient(", "quorumlog.open_async(").replace(
        ".connect()", '.connect(); await client.create_topic("one")'
    )
    said = await run(plain if flavour == "plain" else run_, str(tmp_path / "log"), "60000")
    assert said == ""
    async with quorumlog.open_async(tmp_path / "log") as log:
        assert await log.end_offsets("one") == {0: COUNT}


@pytest.mark.slow
async def test_a_forked_child_neither_sends_nor_counts_what_its_parent_accepted(cluster: RealCluster) -> None:
    fork = "import os\nif os.fork() == 0: sys.exit(0)\nos.wait()\nsys.exit(3)"
    said = await run(PLAIN.replace("sys.exit(3)", fork), cluster.nodes["n1"].address, "60000")
    assert "quorumlog:" not in said  # gRPC has something to say, though
    assert cluster.partition("one", 0).next_offset == COUNT


async def test_a_producer_whose_tasks_were_cancelled_goes_on(cluster: RealCluster) -> None:
    async with AsyncClient(addresses(cluster)) as client, client.producer() as producer:
        await producer.submit("one", b"before")
        for task in asyncio.all_tasks() - {asyncio.current_task()}:
            if task.get_coro().__qualname__.startswith("AsyncProducer."):  # type: ignore[union-attr]
                task.cancel()
        await producer.submit("one", b"at the same time")
        await producer.flush()
        assert (await producer.send("one", b"after")).offset == 2


@pytest.mark.slow
async def test_what_is_not_closed_is_warned_of(cluster: RealCluster) -> None:
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", ResourceWarning)

        async def leave_open() -> None:
            client = AsyncClient(addresses(cluster))
            await client.connect()
            connection = client._connection
            consumer = client.consumer("one")
            await consumer.getmany()
            del client
            gc.collect()
            await consumer.close()
            await connection.close()

        await leave_open()
        messages = [str(each.message) for each in caught if each.category is ResourceWarning]
    assert any(message.startswith("unclosed <AsyncClient 127.0.0.1:") for message in messages), messages
    assert any("AsyncConsumer" in message for message in messages), messages


def test_an_embedded_log_that_is_not_closed_is_warned_of(tmp_path: Path) -> None:
    log = quorumlog.open(tmp_path / "log")
    assert repr(log) == f"<EmbeddedLog {tmp_path / 'log'}: open>"
    with pytest.warns(ResourceWarning, match="unclosed <AsyncEmbeddedLog .*: open>"):
        log._client._warn_unclosed()
    log.close()
    assert repr(log) == f"<EmbeddedLog {tmp_path / 'log'}: closed>"


@pytest.mark.slow
async def test_what_is_closed_is_not(cluster: RealCluster) -> None:
    program = PLAIN.replace("sys.exit(3)", "client.close()\nsys.exit(3)")
    environment_free = program.replace(
        "import sys", "import sys, warnings\nwarnings.simplefilter('always')", 1
    )
    assert await run(environment_free, cluster.nodes["n1"].address, "0") == ""
    said = await run(
        environment_free.replace("client.close()", "producer.flush()"), cluster.nodes["n1"].address, "0"
    )
    assert "ResourceWarning: unclosed <AsyncProducer 127.0.0.1:" in said


def test_reprs_say_servers_leader_and_state() -> None:
    client = Client("a:1,b:2")
    producer = client.producer()
    assert repr(client) == "<Client a:1,b:2, leader unknown>"
    assert repr(producer) == "<Producer a:1,b:2, leader unknown: 0 records in flight>"
    producer.close()
    client.close()
    assert repr(client) == "<Client a:1,b:2, closed>"
