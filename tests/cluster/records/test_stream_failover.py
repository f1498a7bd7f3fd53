"""Streams that send ahead, while leaders change and nodes die."""

import itertools
import shutil
import subprocess
import sys
import threading

import grpc
import pytest

from tests.support.docs.pages import DOCS, TOP, blocks
from tests.support.records import TIMEOUT_S, Records, info_of, positions, values, write
from tests.support.waiting import eventually


def ship(records, topics, fault, *, ahead=600, **fields):
    """Yield the responses of a stream that is busy before, during and after a fault."""
    window, faulting = threading.Semaphore(ahead), threading.Thread(target=fault)
    has_failed = threading.Event()

    def requests():
        for number in itertools.takewhile(lambda _: not has_failed.is_set(), itertools.count()):
            window.acquire(timeout=TIMEOUT_S)
            sequence = number + 1 if "producer_id" in fields else 0
            yield write(topics[number % len(topics)], b"%d" % number, sequence=sequence, **fields)

    try:
        for number, response in enumerate(records.stub.ProduceStream(requests(), timeout=TIMEOUT_S)):
            if number == ahead:
                faulting.start()
            elif number > ahead and not faulting.is_alive():
                has_failed.set()
            window.release()
            yield response
    finally:
        has_failed.set()
        window.release()
    faulting.join()


@pytest.mark.parametrize(
    ("fault", "is_pipelined"),
    [("kill", True), ("kill", False), ("stop", True), ("pause", True), ("isolate", True), ("transfer", True)],
)
@pytest.mark.sample(2)
def test_a_change_of_the_leader_does_not_end_a_stream_with_a_producer(
    nodes, leader, follower, follower_id, fault, is_pipelined
):
    def change_leader():
        if fault == "transfer":
            for target in follower_id, leader_id, follower_id:
                nodes.client().transfer_leadership(target)
        else:
            getattr(nodes, fault)(leader_id)

    topics, leader_id = [nodes.topic(partitions=3), nodes.topic(partitions=3)], nodes.wait_leader()
    records = leader if fault == "transfer" else follower
    fields = {"producer_id": records.open(), "pipelined": is_pipelined, "ahead": 600 if is_pipelined else 20}
    reported = {
        (topics[number % 2], *positions(response)[0]): b"%d" % number
        for number, response in enumerate(ship(records, topics, change_leader, **fields))
    }
    assert reported == {
        (topic, partition, record.offset): record.value
        for topic, partition in itertools.product(topics, range(3))
        for record in records.read(topic, partition=partition)
    }


def test_without_a_producer_a_prefix_of_the_unanswered_requests_is_stored(nodes, follower):
    topic, leader_id = nodes.topic(), nodes.wait_leader()
    answered, reason = 0, None
    try:
        for _ in ship(follower, [topic], lambda: nodes.kill(leader_id), pipelined=True):
            answered += 1
    except grpc.RpcError as error:
        reason = info_of(error).reason
    nodes.wait_leader()
    stored = values(follower.read(topic))
    assert stored == [b"%d" % number for number in range(len(stored))]
    assert len(stored) >= answered if reason == "OUTCOME_UNKNOWN" else len(stored) == answered


@pytest.fixture
def lines(tmp_path):
    """The lines of app.log, which lies beside the guide's shipper."""
    (block,) = (each for each in blocks(DOCS / "use" / "languages.md") if each.argument == "ship.py")
    (tmp_path / "ship.py").write_text(block.text)
    shutil.copy(TOP / "proto/records.proto", tmp_path)
    protoc = "-m", "grpc_tools.protoc", "-I.", "--python_out=.", "--grpc_python_out=.", "records.proto"
    subprocess.run([sys.executable, *protoc], cwd=tmp_path, check=True)
    lines = [b"%d" % number for number in range(5_000)]
    (tmp_path / "app.log").write_bytes(b"\n".join(lines))
    return lines


@pytest.mark.long
@pytest.mark.usefixtures("lines")
def test_the_guides_shipper_gives_up_if_its_only_node_stays_down(nodes, follower_id, tmp_path):
    topic, address = nodes.topic(), nodes.address(follower_id)
    (tmp_path / "app.log").write_bytes(b"line\n" * 1_000_000)
    without_pauses = "import time; time.sleep = lambda _: None; import ship"
    command = [sys.executable, "-c", without_pauses, address, topic, "app.log"]
    with (
        Records(address) as records,
        subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.PIPE) as shipper,
    ):
        try:
            eventually(lambda: records.consume(topic, from_end=True).end_offset > 0, "it has begun")
            nodes.kill(follower_id)
            assert b"UNAVAILABLE" in shipper.communicate(timeout=TIMEOUT_S)[1]
            assert shipper.returncode == 1
        finally:
            shipper.kill()


def test_the_guides_shipper_stores_each_line_once_although_its_node_dies(nodes, follower_id, lines, tmp_path):
    topic, leader_id = nodes.topic(), nodes.wait_leader()
    target = f"ipv4:{nodes.address(leader_id)},{nodes.address(follower_id)}"
    with (
        Records(nodes.address(follower_id)) as records,
        subprocess.Popen([sys.executable, "ship.py", target, topic, "app.log"], cwd=tmp_path) as shipper,
    ):
        eventually(lambda: records.consume(topic, from_end=True).end_offset > 200, "it has begun")
        nodes.kill(leader_id)
        assert shipper.wait(TIMEOUT_S) == 0
        assert values(records.read(topic)) == lines
