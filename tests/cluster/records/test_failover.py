"""Programs without our client, on the documented channel settings. With `-s`, it prints their pauses."""

import itertools
import os
import shutil
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from importlib import resources
from pathlib import Path

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from tests.support.docs.pages import TOP
from tests.support.records import SERVICE_CONFIG, Records, failover_options, refused, values
from tests.support.waiting import eventually


def go_build(top, program, package):
    variables = {"GO111MODULE": "off", "GOPATH": f"{top}:/usr/share/gocode", "GOCACHE": str(TOP / "build/go")}
    subprocess.run(["go", "build", "-o", program, package], cwd=top, env=os.environ | variables, check=True)


@pytest.fixture(scope="module")
def go_program(tmp_path_factory):
    if not all(map(shutil.which, ("go", "protoc", "protoc-gen-go", "protoc-gen-go-grpc"))):
        pytest.skip("Go and its protoc plugins are not installed")
    top = tmp_path_factory.mktemp("go")
    (source := top / "src/quorumlog").mkdir(parents=True)
    for file in (
        "proto/records.proto",
        "examples/go/connect.go",
        SERVICE_CONFIG,
        Path(__file__).with_name("echo.go"),
    ):
        shutil.copy(TOP / file, source)
    subprocess.run(["protoc", "--go_out=..", "--go-grpc_out=..", "records.proto"], cwd=source, check=True)
    go_build(top, source / "echo", "quorumlog")
    return source / "echo"


def test_the_file_alone_generates_python_and_java(tmp_path):
    if not shutil.which("protoc"):
        pytest.skip("protoc is not installed")
    shutil.copy(TOP / "proto/records.proto", tmp_path)
    for command in (
        ["protoc", "--fatal_warnings", "--java_out=.", "records.proto"],
        [
            sys.executable,
            "-m",
            "grpc_tools.protoc",
            "-I.",
            "--python_out=.",
            "--grpc_python_out=.",
            "records.proto",
        ],
        [sys.executable, "-c", "import records_pb2_grpc"],
    ):
        subprocess.run(command, cwd=tmp_path, check=True)
    assert (tmp_path / "quorumlog/v1/Record.java").exists()


@pytest.mark.long
def test_the_other_files_compile_for_go_and_keep_their_released_java_classes(go_program, tmp_path):
    source = go_program.parents[1]
    files = [f"quorumlog/proto/{name}.proto" for name in ("service", "batch", "entry", "error_details")]
    paths = f"-Iquorumlog/proto={TOP / 'proto'}", f"-I{resources.files('grpc_tools') / '_proto'}"
    outputs = f"--go_out={source}", f"--go-grpc_out={source}", f"--java_out={tmp_path}"
    subprocess.run(["protoc", *paths, *outputs, *files], cwd=tmp_path, check=True)
    go_build(source.parent, tmp_path / "offsets", TOP / "examples/go/offsets/main.go")
    classes = {each.stem for each in (tmp_path / "quorumlog/v1").iterdir()}
    assert classes == {"Service", "Batch", "Entry", "ErrorDetails"}


@pytest.mark.parametrize("fault", ["kill", "pause", "isolate"])
@pytest.mark.long
def test_programs_continue_and_store_each_record_once(nodes, go_program, fault):
    """Neither has a retry loop of its own, and the fault lasts until both have continued."""
    topic, stop = nodes.topic(partitions=2), threading.Event()
    sent, times_s = [], {"grpcio": [], "Go": []}

    def numbered(name):
        for sequence in itertools.takewhile(lambda _: not stop.wait(0.01), itertools.count(1)):
            sent.append(value := f"{name} {sequence}".encode())
            yield sequence, value
            times_s[name].append(time.monotonic())

    def in_python():
        producer_id = records.open()
        for sequence, value in numbered("grpcio"):
            (at,) = records.produce(topic, value, producer_id=producer_id, sequence=sequence).positions
            times_s["grpcio"].append(time.monotonic())
            assert records.consume(topic, partition=at.partition, offset=at.offset).records[0].value == value

    def in_go():
        for _, value in numbered("Go"):
            go.stdin.write(value + b"\n")
            assert go.stdout.readline() == b"stored\n"
            times_s["Go"].append(time.monotonic())
            assert go.stdout.readline() == value + b"\n"

    def wait_for_calls(count):
        goals = {name: len(each) + count for name, each in times_s.items()}
        eventually(
            lambda: any(each.done() for each in work) or all(len(times_s[n]) >= goals[n] for n in goals),
            "both programs continue",
        )

    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    with (
        Records(f"ipv4:{nodes.servers}", failover_options()) as records,
        subprocess.Popen([go_program, nodes.servers, topic], **pipes) as go,
        ThreadPoolExecutor() as pool,
    ):
        work = pool.submit(in_python), pool.submit(in_go)
        try:
            wait_for_calls(60)
            getattr(nodes, fault)(nodes.wait_leader())
            wait_for_calls(6)
            stop.set()
            for each in work:
                each.result(60)
        finally:
            stop.set()
            go.kill()
        stored = records.read(topic, partition=0) + records.read(topic, partition=1)
        assert sorted(values(stored)) == sorted(sent)
    for name, each in times_s.items():
        print(f"\n{fault}, {name}: longest call {max(b - a for a, b in itertools.pairwise(each)):.1f} s")


def test_the_retry_policy_never_repeats_a_write_without_a_producer(nodes, leader, follower_id):
    topic = nodes.topic()
    with Records(nodes.address(follower_id), failover_options()) as records, ThreadPoolExecutor() as pool:
        records.produce(topic, b"before")
        nodes.pause(follower_id)  # it gets the request, and keepalive then closes the connection
        states = []
        records.channel.subscribe(states.append)
        writing = pool.submit(records.produce, topic, b"once")
        eventually(lambda: set(states) - {grpc.ChannelConnectivity.READY}, "the connection is closed")
        records.channel.unsubscribe(states.append)
        nodes.resume(follower_id)
        with refused("OUTCOME_UNKNOWN"):
            writing.result()
    assert values(leader.read(topic)) in ([b"before"], [b"before", b"once"])


@pytest.mark.long
def test_the_health_check_follows_a_node_that_is_cut_off(nodes, follower, follower_id):
    def serves(service="quorumlog.v1.Records"):
        request = health_pb2.HealthCheckRequest(service=service)
        response = health_pb2_grpc.HealthStub(follower.channel).Check(request)
        return response.status == response.SERVING

    eventually(serves, "it serves")
    nodes.isolate(follower_id)
    eventually(lambda: not serves(), "channels skip it")
    assert serves("")
    nodes.heal()
    eventually(serves, "it serves again")
