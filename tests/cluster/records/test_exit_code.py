"""A program that does not close its producer waits for its records, and fails if it has lost one."""

import multiprocessing
import signal
import subprocess
import sys
import textwrap

import pytest

from quorumlog.testing.cluster import LocalCluster
from tests.support.waiting import UNIT_S

LOST = 120
PIPES = "stdin", "stdout", "stderr"
PROGRAM = """
import asyncio, atexit, os, sys, quorumlog
where, topic, path = sys.argv[1:]
unclosed_file = open(path, "w")
unclosed_file.write("buffered")
atexit.register(print, "early handler")
last_acts = []
atexit.register(lambda: [act() for act in last_acts])
is_embedded = os.path.isabs(where)
def pause():
    print("ready", flush=True), sys.stdin.readline()
{}
atexit.register(print, "late handler")
"""
BLOCKING = """
client = quorumlog.open(where) if is_embedded else quorumlog.Client(where)
client.ensure_topic(topic)
producer = client.producer(max_record_size=4 << 20)
producer.send(topic, b"first")
{}
"""
ASYNC = """
async def main():
    client = quorumlog.open_async(where) if is_embedded else quorumlog.AsyncClient(where)
    await client.connect()
    await client.ensure_topic(topic)
    producer = client.producer(max_record_size=4 << 20)
    await producer.send(topic, b"first")
{}
asyncio.run(main())
"""
FLAVOURS = pytest.mark.parametrize("is_async", [False, True], ids=["blocking", "async"])
SUBMIT = "producer.submit(topic, bytes(2 << 20), on_delivery={})"  # only the node refuses it
ENDINGS = {
    "unseen": (f"await {SUBMIT.format(None)}", LOST),
    "caught": (
        f"await {SUBMIT.format(None)}\n"
        "try: await producer.flush()\n"
        "except quorumlog.client.DeliveryFailed: pass",
        0,
    ),
    "heard": (
        f"heard = []\nawait {SUBMIT.format('lambda *args: heard.append(args)')}\n"
        "while not heard: await client.status()",
        0,
    ),
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with LocalCluster(tmp_path_factory.mktemp("node"), 1) as cluster:
        yield cluster


@pytest.fixture
def start(node, tmp_path):
    def start(ending, is_async, where=None):
        body = ASYNC.format(textwrap.indent(ending, "    ")) if is_async else BLOCKING.format(ending)
        program = PROGRAM.format(body if is_async else body.replace("await ", ""))
        words = sys.executable, "-c", program, where or node.servers, tmp_path.name, tmp_path / "file"
        started.append(subprocess.Popen(words, text=True, **dict.fromkeys(PIPES, subprocess.PIPE)))
        return started[-1]

    started = []
    yield start
    for program in started:
        with program:
            program.kill()


@FLAVOURS
@pytest.mark.parametrize("is_embedded", [False, True], ids=["cluster", "embedded"])
@pytest.mark.parametrize("case", ENDINGS)
def test_only_an_unseen_failure_changes_the_exit_code(start, tmp_path, is_async, is_embedded, case):
    ending, exit_code = ENDINGS[case]
    program = start(ending, is_async, tmp_path / "log" if is_embedded else None)
    out, err = program.communicate(timeout=30 * UNIT_S)
    assert (program.returncode, "quorumlog: 1 record" in err) == (exit_code, exit_code == LOST), err
    assert out == "late handler\nearly handler\n"
    if exit_code == LOST:  # the interpreter has ended in its usual way
        assert (tmp_path / "file").read_text() == "buffered"


@FLAVOURS
@pytest.mark.parametrize("end", ["the node returns", "Ctrl-C"])
def test_a_program_waits_through_an_outage_until_ctrl_c(node, start, tmp_path, is_async, end):
    program = start('pause()\nawait producer.submit(topic, b"last")', is_async)
    assert program.stdout.readline() == "ready\n"
    node.kill("n1")
    try:
        print(file=program.stdin, flush=True)
        assert any("Ctrl-C gives up" in line for line in program.stderr)
        if end == "Ctrl-C":
            program.send_signal(signal.SIGINT)
            assert program.wait(30 * UNIT_S) != 0
            assert "quorumlog: 1 record" in program.stderr.read()
    finally:
        node.start("n1")
    if end != "Ctrl-C":
        assert program.wait(30 * UNIT_S) == 0
        assert node.client().end_offsets(tmp_path.name) == {0: 2}


@pytest.mark.parametrize("is_embedded", [False, True], ids=["cluster", "embedded"])
def test_the_records_of_an_exit_handler_that_runs_after_ours_count_too(start, tmp_path, is_embedded):
    ending = f"last_acts.append(lambda: {SUBMIT.format(None)})"
    program = start(ending, False, tmp_path / "log" if is_embedded else None)
    err = program.communicate(timeout=30 * UNIT_S)[1]
    assert program.returncode == LOST, err


@FLAVOURS
def test_a_failure_that_on_delivery_gets_only_at_exit_is_a_loss(start, is_async):
    lingering = (
        "producer = client.producer(max_record_size=4 << 20, max_batch_size=4 << 20, linger_ms=60_000)"
    )
    program = start(f"{lingering}\nawait {SUBMIT.format('print')}", is_async)
    assert ("too large" in program.communicate(timeout=30 * UNIT_S)[0], program.returncode) == (True, LOST)


CHILDREN = """
import asyncio, multiprocessing, sys, threading, quorumlog
where, topic, method = sys.argv[1:]
REFUSED = bytes(2 << 20)
unclosed = []
def blocking(value=REFUSED):
    unclosed.append(quorumlog.Client(where).producer(max_record_size=4 << 20))
    unclosed[-1].submit(topic, value)
def delivering():
    blocking(b"delivered")
def asynchronous():
    async def main():
        unclosed.append(quorumlog.AsyncClient(where).producer(max_record_size=4 << 20))
        await unclosed[-1].submit(topic, REFUSED)
    asyncio.run(main())
def late_thread():
    delivering()
    threading.Thread(target=lambda: (threading.main_thread().join(), blocking())).start()
if __name__ == "__main__":
    context = multiprocessing.get_context(method)
    children = [context.Process(target=each) for each in (blocking, asynchronous, late_thread, delivering)]
    for child in children:
        child.start()
    for child in children:
        child.join()
        print(child.exitcode)
"""


@pytest.mark.parametrize("method", multiprocessing.get_all_start_methods())
def test_a_child_of_multiprocessing_reports_a_loss_and_fails(node, tmp_path, method):
    node.client().create_topic(tmp_path.name)
    (program := tmp_path / "children.py").write_text(CHILDREN)
    words = sys.executable, program, node.servers, tmp_path.name, method
    done = subprocess.run(words, capture_output=True, text=True, timeout=60 * UNIT_S, check=True)
    assert list(map(int, done.stdout.split())) == [LOST, LOST, LOST, 0], done.stderr
    assert done.stderr.count("quorumlog: 1 record") == 3, done.stderr
    assert node.client().end_offsets(tmp_path.name) == {0: 2}
