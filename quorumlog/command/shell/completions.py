"""Completions of arguments: names of files, topics, groups, nodes and profiles."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

import click
from click.shell_completion import CompletionItem

from quorumlog.command.shell.options import Options, options_of
from quorumlog.command.terminal.output import set_quiet

if TYPE_CHECKING:
    from quorumlog.client.aio import AsyncClient

_LOOK_UP_TIMEOUT_MS = 1_000  # the user has pressed a key and waits


def complete_files(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Let the shell complete a file's name."""
    return [CompletionItem(incomplete, type="file")]


def complete_directories(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Let the shell complete a directory's name."""
    return [CompletionItem(incomplete, type="dir")]


def complete_profiles(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Return the profiles whose names start with the text."""
    from quorumlog.client.base.errors import QuorumlogError
    from quorumlog.command.shell.profile_file import load_profiles

    try:
        return _starting_with(incomplete, load_profiles().by_name)
    except (QuorumlogError, OSError):
        return []  # an error message would disturb the command line


def complete_topics(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Return the topics whose names start with the text."""
    return _starting_with(incomplete, _look_up("topics", options_of(ctx)))


def complete_groups(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Return the consumer groups whose names start with the text."""
    return _starting_with(incomplete, _look_up("groups", options_of(ctx)))


def complete_nodes(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Return the nodes whose ids start with the text."""
    return _starting_with(incomplete, _look_up("nodes", options_of(ctx)))


def complete_replicas(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Return the values of a reader's --from that start with the text."""
    words = _starting_with(incomplete, ("any", "leader", "follower", "nearest"))
    return list(dict.fromkeys(words + complete_nodes(ctx, param, incomplete)))


def _starting_with(text: str, names: Iterable[str]) -> list[str]:
    return [name for name in names if name.startswith(text)]


def _look_up(kind: str, options: Options) -> list[str]:
    """Fetch names from the cluster; return none if it does not respond quickly."""
    from quorumlog.client.base.errors import QuorumlogError
    from quorumlog.command.shell.connection import client_of, run

    set_quiet(True)
    found: list[str] = []
    timeouts = {"connect_timeout_ms": _LOOK_UP_TIMEOUT_MS, "request_timeout_ms": _LOOK_UP_TIMEOUT_MS}
    try:
        run(_ask, client_of(options, **timeouts), kind, found)
    except (QuorumlogError, OSError):
        return []
    return found


async def _ask(client: AsyncClient, kind: str, found: list[str]) -> int:
    import asyncio

    async with asyncio.timeout(_LOOK_UP_TIMEOUT_MS / 1000), client:
        if kind == "topics":
            found += [topic.name for topic in await client.list_topics(consistency="committed")]
        elif kind == "groups":
            found += [group.name for group in await client.list_groups(consistency="committed")]
        else:
            found += [node.node_id for node in (await client.status()).nodes]
    return 0
