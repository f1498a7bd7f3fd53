"""docs/use/languages.md as printed, and its programs against the Python client."""

from __future__ import annotations

import shutil
import subprocess
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorumlog.client import Client, ProducerRecord
from tests.support.docs.pages import DOCS, TOP, blocks
from tests.support.docs.running import shell_environment
from tests.support.docs.shell import Shell, commands
from tests.support.nodes import StartCluster
from tests.support.records import LARGEST_RECORDS, Records, store_largest_record

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1800),
]

TOOLS = {
    "Go": ("go", "protoc", "protoc-gen-go", "protoc-gen-go-grpc"),
    "Java": ("javac", "protoc", "grpc_java_plugin"),
    "Node": ("node",),
    "Rust": ("cargo", "protoc"),
    "grpcurl": ("grpcurl",),
}
PROGRAMS = {"Go": ["./orders"], "Node": ["node", "examples/node/orders.mjs"], "Rust": ["rust/bin/orders"]}


@pytest.fixture
def follower(start_cluster: StartCluster) -> str:
    cluster = start_cluster(settings=LARGEST_RECORDS)
    return cluster[cluster.followers()[0]].client_address


@pytest.fixture
def shell(follower: str, tmp_path: Path) -> Iterator[Shell]:
    # The compilers keep their caches from run to run.
    caches = {"HOME": str(Path.home()), "CARGO_TARGET_DIR": str(TOP / "build" / "cargo")}
    with Shell(tmp_path / "page", {**shell_environment(follower, tmp_path), **caches}) as made:
        shutil.copytree(TOP / "examples", made.directory / "examples")
        yield made


def follow_the_page(language: str, shell: Shell, server: str) -> None:
    if missing := [tool for tool in TOOLS[language] if not shutil.which(tool)]:
        pytest.skip(f"not installed: {', '.join(missing)}")
    first, *others = blocks(DOCS / "use" / "languages.md")
    own = (block for block in others if block.argument.startswith(f"needs {language};"))
    for block in (first, *own):
        text = block.text.replace("localhost:9650", server)
        for command in commands(text, block.line, console=block.language == "console"):
            shell.run(command, block.where, timeout_units=900)  # a first build compiles all dependencies


def largest_record(server: str) -> str:
    """Return the only value of a new topic, `largest`."""
    with Client(server) as client, Records(server) as records:
        client.create_topic("largest")
        return store_largest_record(records, "largest").decode()


def test_java(shell: Shell, follower: str) -> None:
    follow_the_page("Java", shell, follower)
    value = largest_record(follower)
    command = ["java", "-cp", "java:java/*", "Orders", follower, "consume", "largest", "billing"]
    printed = subprocess.check_output(command, cwd=shell.directory, text=True)
    assert printed.replace(value, "largest") == "0 largest\n"


def test_grpcurl(shell: Shell, follower: str) -> None:
    follow_the_page("grpcurl", shell, follower)
    with Client(follower) as client:
        records = client.consumer("notes", end="latest", consistency="linearizable")
        assert [record.value for record in records] == [b"milk"]
    value = largest_record(follower)
    page = (DOCS / "use" / "languages.md").read_text()
    (read,) = (line[2:] for line in page.splitlines() if line.startswith("$ grpcurl") and "/Consume " in line)
    read = read.replace("notes", "largest").replace("localhost:9650", follower)
    printed = subprocess.check_output(["sh", "-c", read])
    assert printed.replace(b64encode(value.encode()), b"largest") == b'"value": "largest"\n'


@pytest.mark.parametrize("language", PROGRAMS)
def test_a_program_exchanges_records_with_python(language: str, shell: Shell, follower: str) -> None:
    follow_the_page(language, shell, follower)

    def run(*arguments: str, exit_code: int = 0, server: str = follower) -> str:
        command = [*PROGRAMS[language], server, *arguments]
        done = subprocess.run(command, cwd=shell.directory, capture_output=True, encoding="utf-8")
        assert done.returncode == exit_code, done.stderr
        return done.stderr if exit_code else done.stdout

    with Client(follower) as client:
        client.create_topic("mixed")
        assert run("consume", "mixed", "0") == ""
        values = ["", "secret", "café", "x" * 300]
        run("produce", "mixed", *values)
        records = client.consumer("mixed", end="latest", consistency="linearizable")
        assert [record.value.decode() for record in records] == values

        client.redact("mixed", 0, 1)
        large = "y" * 1_000_000
        with client.producer(max_batch_size=4 << 20) as producer:
            producer.send_records("mixed", [ProducerRecord(value=None, key=b"gone", headers=[("a", b"b")])])
            producer.send_many("mixed", [large.encode()] * 5)
        lines = run("consume", "mixed", "1").replace(large, "large").splitlines()
        assert lines == ["2 café", f"3 {values[3]}", "4 (null)", *(f"{n} large" for n in range(5, 10))]

        with client.producer(compression_type="zstd") as producer:
            producer.send("mixed", b"z" * 10_000)
    assert run("consume", "mixed", "10") == f"10 {'z' * 10_000}\n"
    value = largest_record(follower)
    assert run("consume", "largest", "0").replace(value, "largest") == "0 largest\n"
    assert "absent" in run("produce", "absent", "value", exit_code=1)
    assert "absent" in run("consume", "absent", "0", exit_code=1)
    assert run("consume", "mixed", "0", exit_code=1, server="127.0.0.1:1")
    assert "usage" in run(exit_code=1)
