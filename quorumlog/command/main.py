"""The `quorumlog` command: the table of its commands, and the exit codes.

Exit codes: 0 success; 1 failure; 2 usage error; 130 interrupted by Ctrl-C.

Results go to stdout, everything else to stderr. This module and the commands' modules load only click until
a command runs: `quorumlog health` runs every few seconds in every container.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Sequence
from typing import NoReturn

import click

from quorumlog.command.shell.common_options import CONNECTION, OUTPUT
from quorumlog.command.shell.help_page import examples
from quorumlog.command.shell.parser import CommandTable, Entry, Options, command
from quorumlog.command.shell.usage_errors import explain
from quorumlog.command.terminal.blocking_output import use_blocking_output
from quorumlog.command.terminal.output import (
    describe_os_error,
    print_error,
    print_result,
    print_stderr,
    print_structured,
)
from quorumlog.proto.child import python_child

OK = 0
FAILED = 1
USAGE = 2
INTERRUPTED = 130  # 128 + SIGINT, as shells do

_COMPLETE = "__complete"  # completion.py has the scripts that call it
_SURROGATES = re.compile("[\ud800-\udfff]")  # in arguments that are not UTF-8

_DESCRIPTION = """\
A replicated commit log. For help on a command, run quorumlog COMMAND --help.
"""
_EPILOG = (
    examples(
        "quorumlog local                       start three nodes on this machine",
        "quorumlog topic create orders --partitions 3",
        "tail -f app.log | quorumlog produce orders",
        "quorumlog tail orders",
    )
    + "\n\nExit codes: 0 success, 1 failure, 2 usage error, 130 interrupted by Ctrl-C."
)
# Section title -> command name -> entry.
_COMMANDS = {
    "run nodes": {
        "local": Entry("local.command:local", "start a cluster on this machine, and test it with real input"),
        "dev": Entry("dev.command:dev", "manage a background cluster on this machine, for development"),
        "serve": Entry("main:serve", "run one node"),
        "certs": Entry("certs:certs", "create certificates for TLS"),
        "key": Entry("key:key", "create and rotate the keys that encrypt records on disk"),
    },
    "topics and records": {
        "topic": Entry("topic.command:topic", "create, list, change and delete topics"),
        "produce": Entry("produce.command:produce", "send records to a topic"),
        "consume": Entry("consume.command:consume", "print topics' records, and wait for new ones"),
        "export": Entry("export:export", "write a topic to a Parquet file"),
        "quota": Entry("quota:quota", "limit the throughput of clients"),
        "grant": Entry("access.grant:grant", "manage access control: grant roles to clients"),
        "role": Entry("access.grant:role", "manage custom roles, which are named sets of permissions"),
        "user": Entry("access.user:user", "manage users, who sign in with a password or token"),
        "access": Entry("access.check:access", "check the permissions of clients"),
        "whoami": Entry("access.check:whoami", "print your client name and roles"),
        "producer": Entry("producer:producer", "list and delete producers with a persistent name"),
        "group": Entry("group.command:group", "inspect and manage consumer groups and queues"),
        "tail": Entry("consume.command:tail", "print topics' last records, and wait for new ones"),
    },
    "operate a cluster": {
        "cluster": Entry(
            "cluster.command:cluster", "show the cluster's status; change its members, leader and settings"
        ),
        "health": Entry("health:health", "check the health of a node"),
        "doctor": Entry("doctor.command:doctor", "diagnose a cluster, and suggest repairs"),
        "debug": Entry("debug:debug", "collect diagnostic information about a cluster"),
        "redact": Entry("redact:redact", "permanently erase a record"),
        "backup": Entry("backup.command:backup", "create, list, verify and prune backups"),
        "restore": Entry("backup.command:restore", "restore a cluster or a topic from a backup"),
        "tiering": Entry("tiering:tiering", "inspect, adopt, purge and repair the objects of tiered storage"),
        "copy": Entry("copy:copy", "copy a topic from another cluster"),
        "verify": Entry("verify:verify", "compare the replicas, or check the data of a stopped node"),
        "accept-directory": Entry(
            "accept_directory:accept_directory", "let a node start on a moved or copied data directory"
        ),
        "bench": Entry("bench.command:bench", "measure throughput and latency"),
        "generate": Entry(
            "generate.command:generate", "generate Prometheus configuration and Grafana dashboards"
        ),
    },
    "the CLI itself": {
        "profile": Entry("profile:profile", "save connection settings under a name"),
        "completion": Entry("completion:completion", "print a completion script for bash, zsh or fish"),
        "version": Entry("main:version", "print the version"),
    },
}


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command; return its exit code."""
    try:
        _open_standard_files()
        use_blocking_output()
        return _run(list(sys.argv[1:] if arguments is None else arguments))
    except KeyboardInterrupt:
        return INTERRUPTED


def _open_standard_files() -> None:
    """Replace a closed stdin, stdout or stderr with /dev/null, or the next socket would get its number."""
    for descriptor in range(3):
        try:
            os.fstat(descriptor)
        except OSError:
            opened = os.open(os.devnull, os.O_RDWR)
            if opened != descriptor:
                os.dup2(opened, descriptor)
                os.close(opened)
    if sys.stdin is None:
        sys.stdin = os.fdopen(0, encoding="utf-8", closefd=False)
    if sys.stdout is None:
        sys.stdout = os.fdopen(1, "w", encoding="utf-8", closefd=False)
    if sys.stderr is None:
        sys.stderr = os.fdopen(2, "w", encoding="utf-8", errors="backslashreplace", closefd=False)


def _run(given: list[str]) -> int:
    # Otherwise gRPC logs closed idle connections and other noise to stderr.
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    try:
        code = _command(given)
        sys.stdout.flush()
    except BrokenPipeError:
        return _handle_broken_pipe()
    except Exception as error:  # noqa: BLE001 - _failed() re-raises unexpected errors
        return _failed(error)
    return code


def _command(given: list[str]) -> int:
    if given[:1] == ["help"]:
        given = [*given[1:], "--help"]
    if given == ["--version"]:
        given = ["version"]
    if given[:1] == ["serve"]:
        _serve(given[1:])
    if given[:1] == [_COMPLETE]:
        from quorumlog.command.completion import complete

        return complete(build_parser(), given[1:])
    try:
        context = build_parser().make_context("quorumlog", given)
        with context:
            code: int = context.command.invoke(context)
    except click.exceptions.Exit as ended:  # help was printed
        return ended.exit_code
    except click.exceptions.NoArgsIsHelpError as bare:  # its message is the help
        print_stderr(bare.message)
        return USAGE
    except click.UsageError as error:
        where = error.ctx.command_path if error.ctx is not None else "quorumlog"
        print_stderr(f"error: {explain(error)}\nhint: see {where} --help")
        return USAGE
    return code


def build_parser() -> CommandTable:
    """Return the group of all commands."""
    return CommandTable("quorumlog", _DESCRIPTION, _COMMANDS, params=list(CONNECTION), epilog=_EPILOG)


def _serve(arguments: Sequence[str]) -> NoReturn:
    # A separate process, because the CLI does not import the server.
    child = python_child("quorumlog.node", *arguments)
    os.execve(child.command[0], child.command, child.environment)


@command(
    "serve",
    example="quorumlog serve --config /etc/quorumlog/quorumlog.toml",
    context_settings={"ignore_unknown_options": True},
)
@click.argument("own", nargs=-1, metavar="OPTION")
def serve(options: Options) -> int:
    """Run one node."""
    _serve(options.own)  # reached only after common options; otherwise _command() runs it


@command("version", "", OUTPUT, example="quorumlog version -o json")
def version(options: Options) -> int:
    """Print the versions of quorumlog and Python."""
    import platform
    from importlib import metadata

    ours, python = metadata.version("quorumlog"), platform.python_version()
    if not print_structured({"quorumlog": ours, "python": python}, options.output):
        print_result(f"quorumlog {ours} (Python {python})")
    return OK


def _failed(error: Exception) -> int:
    """Print an error for the user. Re-raise an unexpected one, to show its traceback."""
    from quorumlog.client.base.errors import QuorumlogError, UnknownOption
    from quorumlog.proto.extras import missing_extra

    if isinstance(error, ImportError) and (missing := missing_extra(error)) is not None:
        print_stderr(f"error: {missing}")
        return FAILED
    if isinstance(error, OSError) and not isinstance(error, TimeoutError):
        print_stderr(f"error: {describe_os_error(error)}")
        _discard_broken_stdout()
        return FAILED
    if isinstance(error, UnicodeEncodeError) and _SURROGATES.search(error.object):
        print_stderr(f"error: expected arguments in UTF-8, got {error.object[:80]!a}")
        return USAGE
    if not isinstance(error, QuorumlogError):
        raise error
    print_error(error)
    return USAGE if isinstance(error, UnknownOption) else FAILED


def _handle_broken_pipe() -> int:
    """Return exit code 0 after stdout's reader has closed the pipe, as in `quorumlog consume t | head`."""
    _discard_broken_stdout()
    return OK


def _discard_broken_stdout() -> None:
    """Discard the output if stdout is broken: otherwise the interpreter reports an error at exit."""
    try:
        sys.stdout.flush()
    except OSError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


if __name__ == "__main__":
    sys.exit(main())
