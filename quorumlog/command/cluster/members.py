"""`quorumlog cluster add | remove | set-address | transfer | check-stop | members | reset`: membership."""

from __future__ import annotations

import datetime as dt
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from quorumlog.command.backup.command import KEY_FILE, keys_of
from quorumlog.command.backup.process import BackupFailed, run_job
from quorumlog.command.shell.common_options import CONFIRMATION, CONNECTION, OUTPUT
from quorumlog.command.shell.completions import complete_directories, complete_nodes
from quorumlog.command.shell.confirmation import declined
from quorumlog.command.shell.connection import client_of, run
from quorumlog.command.shell.numbers import timeout
from quorumlog.command.shell.parser import Argument, Options, command
from quorumlog.command.terminal.node_notes import NO_ANSWER, ROLE_STYLES, notes_on
from quorumlog.command.terminal.output import (
    Styled,
    format_duration,
    format_size,
    pluralize,
    print_info,
    print_result,
    print_stderr,
    print_structured,
    print_table,
)

if TYPE_CHECKING:
    from quorumlog.client.admin.describe import ClusterStatus, Member
    from quorumlog.client.aio import AsyncClient

_TITLES = ("NODE", "KIND", "PEER ADDRESS", "STATE", "LAG")
_WIDE_TITLES = (*_TITLES, "CLIENT ADDRESS", "TERM", "APPLIED", "VERSION", "UPTIME", "DATA DIRECTORY")
_ADD_TIMEOUT_S = 300.0  # enough to copy some GiB over a slow network
_POLL_S = 1.0

_node = click.argument(
    "node", cls=Argument, metavar="NODE", shell_complete=complete_nodes, about="the node_id"
)
_address = click.argument(
    "address", cls=Argument, metavar="PEER_ADDRESS", about="the node's peer address, as host:port"
)

_SHOWN: Final = 10  # topics, and partitions of each
_RISK: Final = """\
Later writes that only the other nodes had are lost, even if they were
acknowledged: records, topics, offsets of groups. Later deletions, redactions
and changes of grants are undone. Writes with an unknown outcome may appear.
If several nodes are left, use the one whose log was written last."""


@command("add", "add a node", CONNECTION, OUTPUT, example="quorumlog cluster add n4 10.0.0.4:9651")
@click.argument("node", cls=Argument, metavar="NODE", about="the node_id")
@_address
@click.option(
    "--timeout",
    type=timeout(),
    default=_ADD_TIMEOUT_S,
    metavar="SECONDS",
    help=f"maximum time to wait (default: {_ADD_TIMEOUT_S:g})",
)
async def add(options: Options) -> int:
    """Add a node, and wait until it is a voter.

    First start the node, with itself and all members in its `peers` setting. It copies the log as a
    non-voting learner, and is promoted when it has caught up. This continues if you interrupt the command;
    run it again to resume waiting.
    """
    import asyncio

    async with client_of(options) as client:
        watching = asyncio.ensure_future(_show_progress(client, options.node))
        try:
            changed = await client.add_member(
                options.node, options.address, timeout_ms=int(options.timeout * 1000)
            )
        finally:
            watching.cancel()
            await asyncio.gather(watching, return_exceptions=True)
    if not print_structured(changed, options.output):
        print_result(f"{options.node}: added as a voter; {_members(changed)}")
    return 0


async def _show_progress(client: AsyncClient, node_id: str) -> None:
    """Print the learner's progress whenever it changes."""
    import asyncio

    from quorumlog.client.base.errors import QuorumlogError

    shown = ""
    while True:
        try:
            line = _progress(await client.status(), node_id)
        except QuorumlogError:
            line = ""  # add() reports it
        if line and line != shown:
            print_info(line)
            shown = line
        await asyncio.sleep(_POLL_S)


def _progress(status: ClusterStatus, node_id: str) -> str:
    member = next((each for each in status.members if each.node_id == node_id), None)
    if member is None or not member.learner:
        return ""
    peer = status.peer(node_id)
    if peer is None or not peer.connected:
        refused = peer.refused if peer is not None else ""
        why = f"rejected by the leader: {refused}" if refused else "check that the node is running"
        return f"{node_id}: learner; the leader cannot reach it at {member.peer_address}: {why}"
    nodes = {node.node_id: node for node in status.nodes if node.reachable}
    learner, leader = nodes.get(node_id), nodes.get(status.leader_id)
    if learner and leader and learner.log_start > max(1, leader.log_start):
        return (
            f"{node_id}: learner, copied {format_size(learner.log_bytes)} of {format_size(leader.log_bytes)}"
        )
    if not peer.has_lag:
        return f"{node_id}: learner, lag unknown"
    return f"{node_id}: learner, {pluralize(peer.lag, 'entry', 'entries')} behind"


@command(
    "remove",
    "remove a node",
    CONNECTION,
    OUTPUT,
    CONFIRMATION,
    aliases=("rm",),
    example="quorumlog cluster remove n4",
)
@_node
def remove(options: Options) -> int:
    """Remove a node from the cluster.

    A leader transfers its leadership first. The command fails and changes nothing if the remaining reachable
    nodes would not be a majority. The removed node keeps running, so stop it. Delete its data directory
    before you add it again under the same id.
    """
    code = declined(options, f"removing {options.node}", f"remove {options.node} from the cluster")
    return run(_remove, options) if code is None else code


async def _remove(options: Options) -> int:
    async with client_of(options) as client:
        left = await client.remove_member(options.node)
    if not print_structured(left, options.output):
        print_result(f"{options.node}: removed; {_members(left)}")
    print_info(f"hint: now stop {options.node}; delete its data directory before you add it again")
    return 0


@command(
    "set-address",
    "change the peer address of a node",
    CONNECTION,
    OUTPUT,
    example="quorumlog cluster set-address n2 10.0.1.2:9651",
)
@_node
@_address
async def set_address(options: Options) -> int:
    """Change the address at which the other nodes connect to a node.

    First restart the node with the new address in its configuration. It keeps its data and its vote.
    """
    async with client_of(options) as client:
        changed = await client.set_member_address(options.node, options.address)
    if not print_structured(changed, options.output):
        print_result(f"{options.node}: the peer address is {options.address}")
    return 0


@command(
    "transfer",
    "move leadership to another node",
    CONNECTION,
    OUTPUT,
    aliases=("transfer-leader",),
    example="quorumlog cluster transfer n2",
)
@click.argument(
    "node",
    cls=Argument,
    metavar="NODE",
    required=False,
    default="",
    shell_complete=complete_nodes,
    about="the next leader (default: the follower with the longest log)",
)
async def transfer(options: Options) -> int:
    """Transfer leadership to another node, without waiting for an election timeout.

    Writes pause for some tens of milliseconds. The transfer fails, and the leader stays, if the node is not a
    voter, is not connected, or does not catch up within two seconds.
    """
    async with client_of(options) as client:
        leader_id = await client.transfer_leadership(options.node)
    if not print_structured({"leader_id": leader_id}, options.output):
        print_result(f"{leader_id} is the leader")
    return 0


@command(
    "check-stop",
    "check if a node can be stopped safely",
    CONNECTION,
    OUTPUT,
    example="quorumlog cluster check-stop n1 && systemctl stop quorumlog",
)
@_node
async def check_stop(options: Options) -> int:
    """Check whether the cluster stays available if you stop this node now.

    Exit code 0: yes; 1: no.
    """
    async with client_of(options) as client:
        check = await client.check_stop(options.node)
    if not print_structured(check, options.output):
        print_result(f"{check.node_id}: {'safe' if check.safe else 'not safe'} to stop: {check.reason}")
    return 0 if check.safe else 1


@command("members", "show the members", CONNECTION, OUTPUT, example="quorumlog cluster members -o wide")
async def members(options: Options) -> int:
    """Show the members of the cluster, with their problems below the table.

    Voters count towards a majority. Learners are new nodes that become voters when they have copied the log.
    """
    async with client_of(options) as client:
        status = await client.status()
    if print_structured(status.members, options.output):
        return 0
    if options.output == "wide":
        print_table(_WIDE_TITLES, [_wide_row(status, member) for member in status.members])
    else:
        print_table(_TITLES, [_row(status, member) for member in status.members])
    print_notes(status)
    print_result(f"\n{_members(status.members)}; leader {status.leader_id or 'none'}")
    return 0


def _row(status: ClusterStatus, member: Member) -> tuple[object, ...]:
    node = next((each for each in status.nodes if each.node_id == member.node_id), None)
    state = node.role if node is not None and node.reachable else NO_ANSWER
    peer = status.peer(member.node_id)
    lag = peer.lag if peer is not None and peer.connected and peer.has_lag else None
    kind = "learner" if member.learner else "voter"
    styled = Styled(state, ROLE_STYLES.get(state, ""))
    return member.node_id, kind, member.peer_address, styled, lag


def _wide_row(status: ClusterStatus, member: Member) -> tuple[object, ...]:
    node = next((each for each in status.nodes if each.node_id == member.node_id), None)
    more: tuple[object, ...] = (None if node is None else node.client_address, None, None, None, None)
    if node is not None and node.reachable:
        uptime = format_duration(node.uptime_ms)
        more = node.client_address, node.term, node.applied_index, node.version, uptime
    return (*_row(status, member), *more, member.directory_id or None)


def print_notes(status: ClusterStatus) -> None:
    """Print each node's problems on separate lines, because they are too long for the table."""
    for node in status.nodes:
        for text in notes_on(status, node.node_id):
            print_result(f"  {node.node_id}: {text}")


def _members(members: tuple[Member, ...]) -> str:
    voters = [member.node_id for member in members if not member.learner]
    learners = [member.node_id for member in members if member.learner]
    text = f"{pluralize(len(voters), 'voter')}: {', '.join(voters)}"
    return f"{text}; learners: {', '.join(learners)}" if learners else text


@command(
    "reset",
    "start a new cluster from one node, after losing a majority",
    OUTPUT,
    CONFIRMATION,
    example="quorumlog cluster reset /srv/quorumlog --to /srv/quorumlog-new",
)
@click.argument(
    "directory",
    cls=Argument,
    metavar="PATH",
    shell_complete=complete_directories,
    about="data directory of a stopped node",
)
@click.option("--to", required=True, metavar="DIR", help="the node's new data directory")
@KEY_FILE
def reset(options: Options) -> int:
    """Start a new cluster from the data of one node, after a majority is permanently lost.

    Stop all surviving nodes first. The command shows what may be lost, and asks for confirmation. It does not
    change PATH. DIR needs free space for twice the size of the local records. Remote ones stay in the
    bucket.
    """
    try:
        return _reset(options, Path(options.to).absolute())
    except (BackupFailed, OSError) as error:
        print_stderr(f"error: {error}")
        return 1


def _reset(options: Options, new: Path) -> int:
    if not Path(options.directory, "node-id").exists():
        raise BackupFailed(f"{options.directory} is not the data directory of a node")
    if not new.parent.is_dir():
        raise BackupFailed(f"directory {new.parent} does not exist")
    # Prefer the new directory itself: it may be a mount point whose parent is small or read-only.
    with tempfile.TemporaryDirectory(prefix=".backup-", dir=new if new.is_dir() else new.parent) as backup:
        found = run_job(do="inspect", target=backup, directory=options.directory, to=str(new))
        node, cluster = found["node_id"], found["cluster"]
        print_stderr(_losses(found))
        code = declined(options, f"resetting {cluster}", f"reset cluster {cluster} to the data of {node}")
        if code is not None:
            return code
        run_job(do="reset", target=backup, directory=options.directory, to=str(new), keys=keys_of(options))
    if not print_structured({**found, "directory": str(new)}, options.output):
        print_result(
            f"{options.to}: {pluralize(len(found['ends']), 'topic')}, as of entry {found['raft_index']}"
        )
        print_info(
            f"1. start {node} on the new directory, with only itself in `peers`, and restart the clients"
        )
        print_info("2. add other nodes with empty directories: quorumlog cluster add NODE ADDRESS")
    return 0


def _losses(found: Mapping[str, Any]) -> str:
    """Describe where a surviving node's log ends, and what `cluster reset` from that node may lose."""
    lines = [f"{found['node_id']} has the log of {found['cluster']} up to entry {found['raft_index']}."]
    if found["time_ms"]:
        lines.append(f"The log last changed at {dt.datetime.fromtimestamp(found['time_ms'] / 1000):%F %T}.")
    for name, ends in sorted(found["ends"].items())[:_SHOWN]:
        offsets = ", ".join(map(str, ends[:_SHOWN])) + (", ..." if len(ends) > _SHOWN else "")
        lines.append(f"  {name} ends at {offsets}")
    if len(found["ends"]) > _SHOWN:
        lines.append(f"  and {pluralize(len(found['ends']) - _SHOWN, 'more topic')}")
    return "\n".join([*lines, _RISK])
