"""`quorumlog key new | ls | use`: the keys that encrypt records on disk."""

from __future__ import annotations

import os
from base64 import b64encode
from typing import TYPE_CHECKING

import click

from quorumlog.command.shell.common_options import CONNECTION, OUTPUT
from quorumlog.command.shell.connection import client_of
from quorumlog.command.shell.ignored_options import warn_ignored
from quorumlog.command.shell.parser import Group, Options, command
from quorumlog.command.terminal.output import (
    pluralize,
    print_info,
    print_result,
    print_structured,
    print_table,
)
from quorumlog.proto.checksum import key_id_of
from quorumlog.proto.protocol import KEY_BYTES, NO_KEY

if TYPE_CHECKING:
    from quorumlog.client.admin.describe import ClusterStatus
    from quorumlog.client.aio import AsyncClient

_POLL_S = 0.5
_FILE_BYTES_MAX = 1 << 20  # more than a node reads


@command("new", "add a new encryption key to a file", OUTPUT, example="quorumlog key new /etc/quorumlog/keys")
@click.argument("file", metavar="FILE")
def new(options: Options) -> int:
    """Add a random key to a file, and print its id. A new file is readable only by its owner."""
    secret = os.urandom(KEY_BYTES)
    key_id = f"{key_id_of(secret):08x}"
    _append_line(options.file, f"{b64encode(secret).decode()}  # {key_id}")
    if not print_structured({"key_id": key_id}, options.output):
        print_result(key_id)
        print_info(f"copy {options.file} to every node, and to a safe place: a lost key means lost records")
    return 0


def _append_line(path: str, line: str) -> None:
    """Append a line and fsync it: a key must survive a power failure, like the records it encrypts."""
    with open(path, "a+b", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.seek(0)
        content = file.read(_FILE_BYTES_MAX)
        if b"\0" in content:  # a line of UTF-8 would make the other keys unreadable
            raise click.BadParameter(f"{path} is UTF-16 or binary: save it as UTF-8", param_hint="FILE")
        separator = "" if content[-1:] in (b"", b"\n") else "\n"
        file.write(f"{separator}{line}\n".encode())
        file.flush()
        os.fsync(file.fileno())
    directory = os.open(os.path.dirname(path) or ".", os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


@command(
    "ls", "list the nodes' encryption keys", CONNECTION, OUTPUT, aliases=("list",), example="quorumlog key ls"
)
async def list_keys(options: Options) -> int:
    """List the ids of the nodes' keys, the active key, and the progress of re-encryption."""
    async with client_of(options) as client:
        status = await client.status()
    current = max(status.nodes, key=lambda node: node.applied_index).key_id
    holders = _holders(status, current)
    left = max(node.topics_to_rewrite for node in status.nodes)
    absent = [node.node_id for node in status.nodes if not node.reachable]
    found = {"key_id": current, "keys": holders, "topics_to_rewrite": left, "no_answer": absent}
    if print_structured(found, options.output):
        return 0
    if holders:
        rows = [
            [key_id, "writes and reads" if key_id == current else "reads", ", ".join(nodes) or "none"]
            for key_id, nodes in holders.items()
        ]
        print_table(["KEY", "USED FOR", "NODES"], rows)
    if not current:
        print_result("new records are not encrypted")
    if left:
        print_result(f"re-encrypting: {pluralize(left, 'topic')} left")
    if absent:
        print_info(f"unreachable: {', '.join(absent)}")
    return 0


def _holders(status: ClusterStatus, current: str) -> dict[str, list[str]]:
    """Return, for each encryption key, the nodes that have it. The active key comes first."""
    holders: dict[str, list[str]] = {current: []} if current else {}
    for node in status.nodes:
        for key_id in node.key_ids:
            holders.setdefault(key_id, []).append(node.node_id)
    return holders


@command(
    "use",
    "encrypt new records with another key",
    CONNECTION,
    OUTPUT,
    example=("quorumlog key use 3fa9c210", "quorumlog key use 3fa9c210 --rewrite"),
)
@click.argument("key_id", metavar="ID")
@click.option(
    "--rewrite", is_flag=True, help="also re-encrypt all stored records, and wait until that is done"
)
@click.option(
    "--no-wait", is_flag=True, help="return once re-encryption has started; `key ls` shows progress"
)
async def use(options: Options) -> int:
    """Encrypt new records with another key, which every node must have. The ID `none` turns encryption off.

    Stored records need their old keys until --rewrite re-encrypts them. Older backups always need theirs.
    """
    if not options.rewrite:
        warn_ignored("without --rewrite", "no_wait")
    async with client_of(options) as client:
        await client.use_key(options.key_id, rewrite=options.rewrite)
        if options.rewrite and not options.no_wait:
            await _await_rewrite(client)
    if not print_structured({"key_id": options.key_id, "rewrite": options.rewrite}, options.output):
        how = "not encrypted" if options.key_id == NO_KEY else f"encrypted with key {options.key_id}"
        print_result(f"new records are {how}")
        if options.rewrite:
            print_result(
                "stored records are being rewritten in the background"
                if options.no_wait
                else "all stored records have been rewritten"
            )
    return 0


async def _await_rewrite(client: AsyncClient) -> None:
    """Wait until all nodes are reachable and have re-encrypted their records, so old keys are unused."""
    import asyncio

    shown = ""
    while True:
        nodes = (await client.status()).nodes
        left = max(node.topics_to_rewrite for node in nodes)
        absent = ", ".join(node.node_id for node in nodes if not node.reachable)
        if not left and not absent:
            return
        progress = f"re-encrypting: {pluralize(left, 'topic')} left" if left else f"waiting for {absent}"
        if progress != shown:
            print_info(shown := progress)
        await asyncio.sleep(_POLL_S)


key = Group("key", "Create and rotate the keys that encrypt records on disk.", new, list_keys, use)
