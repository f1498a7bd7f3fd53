"""`quorumlog accept-directory`: accept a data directory that was moved or copied."""

from __future__ import annotations

import os

import click

from quorumlog.command.shell.completions import complete_directories
from quorumlog.command.shell.parser import Argument, Options, command
from quorumlog.proto.child import python_child


@command("accept-directory", example='quorumlog accept-directory /var/lib/quorumlog --because "a new disk"')
@click.argument(
    "directory",
    cls=Argument,
    metavar="PATH",
    shell_complete=complete_directories,
    about="data directory of a stopped node",
)
@click.option("--because", metavar="WHY", required=True, help="reason for the copy, to be recorded on disk")
def accept_directory(options: Options) -> int:
    """Accept a copy of a data directory.

    A node refuses to start on a copy (exit code 75). A stale copy lacks records that the node acknowledged
    and votes that it cast, so the cluster could lose data. Accept a copy only if it was made after the node
    stopped, and the original will never be used again. If a node has lost its data directory, remove the node
    from the cluster and add it again instead.
    """
    # A separate process, because the CLI does not import the server.
    child = python_child("quorumlog.node.accept_directory", options.directory, "--because", options.because)
    os.execve(child.command[0], child.command, child.environment)
