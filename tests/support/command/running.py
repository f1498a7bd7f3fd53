"""Runs the CLI, in this process or in its own."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from dataclasses import dataclass

import click
import pytest

from quorumlog.command.main import build_parser, main
from quorumlog.command.shell.options import Options, options_of
from quorumlog.command.shell.parser import Command
from tests.support.client.clusters import Cluster
from tests.support.waiting import UNIT_S

COMMAND = [sys.executable, "-m", "quorumlog.command.main"]


@dataclass
class Done:
    """The result of a command."""

    code: int
    out: str
    err: str

    @property
    def json(self) -> list[object]:
        """The lines of stdout, each JSON."""
        return [json.loads(line) for line in self.out.splitlines()]


async def start(
    cluster: Cluster | None,
    *arguments: str,
    stdin: int = asyncio.subprocess.PIPE,
    stdout: int = asyncio.subprocess.PIPE,
    more: dict[str, str] | None = None,
) -> asyncio.subprocess.Process:
    environment = {key: value for key, value in os.environ.items() if not key.startswith("QUORUMLOG_")}
    environment["XDG_CONFIG_HOME"] = "/nonexistent"  # the tests ignore the user's profiles
    if cluster is not None:
        environment["QUORUMLOG_SERVERS"] = ",".join(node.address for node in cluster.nodes.values())
    environment.update(more or {})
    return await asyncio.create_subprocess_exec(
        *COMMAND, *arguments, stdin=stdin, stdout=stdout, stderr=asyncio.subprocess.PIPE, env=environment
    )


async def run(cluster: Cluster | None, *arguments: str, stdin: bytes = b"") -> Done:
    process = await start(cluster, *arguments)
    async with asyncio.timeout(30 * UNIT_S):
        out, err = await process.communicate(stdin)
    assert process.returncode is not None
    return Done(process.returncode, out.decode(), err.decode())


def usage_error(arguments: tuple[str, ...], capsys: pytest.CaptureFixture[str]) -> str:
    """Call the command in this process, check that it is a usage error, and return stderr."""
    try:
        code: object = main(arguments)
    except SystemExit as ended:
        code = ended.code
    out, err = capsys.readouterr()
    assert (code, out) == (2, "")
    return err


def read_terminal(descriptor: int) -> bytes:
    got = b""
    try:
        while chunk := os.read(descriptor, 4096):
            got += chunk
    except OSError:  # EIO: the other side has closed it
        pass
    os.close(descriptor)
    return got


def all_commands(group: click.Group | None = None) -> dict[str, click.Command]:
    """Return every command that has no subcommands, by its words: "topic delete"."""
    group = group or build_parser()
    context, found = click.Context(group), {}
    for name in group.list_commands(context):
        member = group.get_command(context, name)
        if isinstance(member, click.Group):
            found |= {f"{name} {rest}": each for rest, each in all_commands(member).items()}
        else:
            found[name] = member
    return found


def parsed(words: list[str], monkeypatch: pytest.MonkeyPatch) -> Options:
    """Return the options of a call, without running it."""
    monkeypatch.setattr(Command, "invoke", lambda self, context: options_of(context))
    context = build_parser().make_context("quorumlog", words)
    found = context.command.invoke(context)
    assert isinstance(found, Options)
    return found
