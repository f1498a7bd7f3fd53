"""Mishaps in a shell: full disks, wrong ports, missing files, an early Ctrl-C, bad bytes."""

from __future__ import annotations

import asyncio
import gc
import json
import os
import pty
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path

import grpc.aio
import pytest
import yaml
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from quorumlog.client.base.errors import Attempt, ConnectionFailed, UnknownOption, UnreadableBatch
from quorumlog.command.shell.connection import run as run_command
from quorumlog.command.terminal.output import print_json, print_table
from quorumlog.command.terminal.wording import hint_of, message_of
from quorumlog.local.addresses import free_ports
from tests.support.client.clusters import RealCluster
from tests.support.command.running import COMMAND, read_terminal, run
from tests.support.fake_node import PINGS


@pytest.mark.slow
@pytest.mark.parametrize(
    "arguments",
    [
        ("--help",),
        ("topic", "ls", "--help"),
        ("version", "-o", "json"),
        ("completion", "bash"),
        ("profile", "show"),
    ],
    ids=" ".join,
)
def test_a_full_disk_is_a_failure_without_a_traceback(arguments: tuple[str, ...]) -> None:
    with open("/dev/full", "wb") as full:
        done = subprocess.run(
            [*COMMAND, *arguments], stdout=full, stderr=subprocess.PIPE, text=True, check=False
        )
    assert done.stderr.splitlines() == ["error: stdout: No space left on device"]
    assert done.returncode == 1


def test_help_into_a_closed_pipe_is_not_a_failure() -> None:
    reading, writing = os.pipe()
    os.close(reading)
    done = subprocess.run(
        [*COMMAND, "--help"], stdout=writing, stderr=subprocess.PIPE, text=True, check=False
    )
    os.close(writing)
    assert (done.returncode, done.stderr) == (0, "")


# Ctrl-C ---------------------------------------------------------------------------------------------


def test_ctrl_c_while_the_command_loads_gives_no_traceback() -> None:
    script = """
import os, signal, sys
class Interrupts:
    def find_spec(self, name, path=None, target=None):
        if name == "quorumlog.command.terminal.output":
            os.kill(os.getpid(), signal.SIGINT)
sys.meta_path.insert(0, Interrupts())
from quorumlog.command.entry import main
sys.exit(main(["version"]))
"""
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (130, "", "")


def test_ctrl_c_before_the_first_step_leaves_no_unawaited_coroutine(
    monkeypatch: pytest.MonkeyPatch, recwarn: pytest.WarningsRecorder
) -> None:
    ended = threading.Event()

    class Interrupted(asyncio.Runner):
        def run(self, *arguments: object, **named: object) -> object:
            os.kill(os.getpid(), signal.SIGINT)  # the coroutine may exist, but has not started
            ended.wait(30)
            return super().run(*arguments, **named)  # type: ignore[arg-type]

    async def command() -> int:
        await asyncio.Event().wait()
        return 0

    monkeypatch.setattr(asyncio, "Runner", Interrupted)
    other = threading.Thread(target=ended.wait)  # the kernel may give a signal to any thread
    other.start()
    try:
        with suppress(KeyboardInterrupt):
            run_command(command)
            pytest.fail("the interrupt was lost")
    finally:
        ended.set()
        other.join()
    gc.collect()
    assert not [str(each.message) for each in recwarn]


# Files and directories ------------------------------------------------------------------------------


@pytest.mark.sample(2)
@pytest.mark.parametrize("name", ["missing", "."])
async def test_an_unreadable_file_is_reported_before_the_first_request(tmp_path: Path, name: str) -> None:
    path = tmp_path / name
    done = await run(None, "produce", "one", "--file", str(path), "-s", "127.0.0.1:1")
    why = "Is a directory" if name == "." else "No such file or directory"
    assert (done.code, done.out, done.err) == (1, "", f"error: {path}: {why}\n")


async def test_verify_reports_a_missing_directory(tmp_path: Path) -> None:
    done = await run(None, "verify", str(tmp_path / "none"))
    assert (done.code, done.err) == (1, f"error: {tmp_path / 'none'}: no such directory\n")


@pytest.mark.long
async def test_topics_created_before_a_failure_are_printed(cluster: RealCluster) -> None:
    done = await run(cluster, "topic", "create", "first", "one", "third")
    assert (done.code, done.out) == (1, "created topic first (partitions=1)\n")
    assert done.err.startswith("error: ")
    as_yaml = await run(cluster, "topic", "create", "second", "one", "-o", "yaml")
    assert [topic["name"] for topic in yaml.safe_load(as_yaml.out)] == ["second"]


# Missing nodes --------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_health_prints_json_even_without_a_node() -> None:
    (port,) = free_ports(1)
    address = f"127.0.0.1:{port}"
    done = await run(None, "health", "-s", address, "-o", "json")
    assert done.json == [
        {"address": address, "service": "", "status": "UNREACHABLE", "error": "connection refused"}
    ]
    assert (done.code, done.err) == (1, "")
    as_text = await run(None, "health", "-s", address)
    assert as_text.err.splitlines()[0] == f"{address}: connection refused"
    assert "hint: nothing listens on the port" in as_text.err


@pytest.mark.slow
async def test_health_reports_an_unknown_service() -> None:
    server = grpc.aio.server(options=PINGS)
    servicer = health.aio.HealthServicer()
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await servicer.set("", health_pb2.HealthCheckResponse.SERVING)
    await server.start()
    try:
        good = await run(None, "health", "-s", f"127.0.0.1:{port}")
        done = await run(None, "health", "-s", f"127.0.0.1:{port}", "--service", "nonsense", "-o", "json")
    finally:
        await server.stop(None)
    assert (good.code, good.out) == (0, f"127.0.0.1:{port}: serving\n")
    assert done.code == 1
    assert json.loads(done.out)["status"] == "SERVICE_UNKNOWN"


@pytest.mark.parametrize(
    ("causes", "expected"),
    [
        (["connection refused"], "nothing listens on the port"),
        (["connection closed by peer"], "add --ca, --cert and --cert-key"),
        (["connection refused", "the name does not resolve"], "check the addresses"),
    ],
)
def test_a_single_cause_determines_the_hint(causes: list[str], expected: str) -> None:
    error = ConnectionFailed("no node answered", attempts=[Attempt("a:1", cause) for cause in causes])
    assert expected in hint_of(error)
    error.hint = "give Tls(ca, cert, key)"
    assert ("Tls(" in hint_of(error)) == (len(causes) > 1)


def test_errors_name_options_instead_of_python_arguments() -> None:
    assert message_of(UnknownOption("node: no node 'n9'")) == "--from: no node 'n9'"
    assert message_of(UnknownOption("tls: key: k.pem: No such file")) == "--cert-key: k.pem: No such file"
    assert message_of(UnknownOption("nodes: as they are")) == "nodes: as they are"
    batch = UnreadableBatch("orders/3", 10, 20, b"", None, ValueError("codec"))
    assert hint_of(batch) == "to skip it: quorumlog consume orders -p 3 -o 20"


# Terminals ------------------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("form", ["text", "json"])
def test_a_terminal_gets_no_control_bytes_from_nodes(form: str) -> None:
    said = "evil\x1b]0;title\x07\x9b2J"
    ours, theirs = pty.openpty()
    script = "import sys; from tests.unit.command.test_mishaps import show; show(sys.argv[1], sys.argv[2])"
    subprocess.run([sys.executable, "-c", script, form, said], stdout=theirs, stderr=theirs, check=True)
    os.close(theirs)
    got = read_terminal(ours)
    assert b"evil" in got
    assert b"\x1b]" not in got
    assert b"\x07" not in got
    assert b"\xc2\x9b" not in got
    piped = subprocess.run([sys.executable, "-c", script, form, said], capture_output=True, check=True).stdout
    assert said in (json.loads(piped.splitlines()[0])["alarm"] if form == "json" else piped.decode())


def show(form: str, said: str) -> None:
    """Print a text from a node in every way that the command has."""
    from rich.console import Console

    from quorumlog.command.terminal.output import print_result, print_stderr
    from quorumlog.command.terminal.visible_screen import VisibleScreen

    if form == "json":
        print_json({"alarm": said})
        return
    print_table(("NODE", "ALARM"), [("n1", said)])
    print_result(said)
    print_stderr(said)
    if sys.stdout.isatty():
        Console(markup=False).print(VisibleScreen(said))


def test_a_usage_error_prints_no_control_bytes_to_a_terminal() -> None:
    ours, theirs = pty.openpty()
    done = subprocess.run([*COMMAND, "topic\x1b[2J"], stdout=theirs, stderr=theirs, check=False)
    os.close(theirs)
    assert done.returncode == 2
    assert b"\x1b" not in read_terminal(ours)
