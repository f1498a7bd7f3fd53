"""`quorumlog cluster status`. The other commands of the group: members.py, config.py, top/."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorumlog.command.cluster.config import config
from quorumlog.command.cluster.members import (
    add,
    check_stop,
    members,
    print_notes,
    remove,
    set_address,
    transfer,
)
from quorumlog.command.cluster.reset import reset
from quorumlog.command.cluster.rewind_time import rewind_time
from quorumlog.command.cluster.undo_clean import undo_clean
from quorumlog.command.cluster.upgrade import upgrade
from quorumlog.command.shell.common_options import CONNECTION, OUTPUT
from quorumlog.command.shell.connection import client_of
from quorumlog.command.shell.options import Options
from quorumlog.command.shell.parser import Group, command
from quorumlog.command.terminal.node_notes import (
    ASK_A_MEMBER,
    ROLE_STYLES,
    is_from_outside,
    notes_on,
    role_of,
)
from quorumlog.command.terminal.output import Styled, lasting, note, print_structured, print_table, say, sized
from quorumlog.command.top.command import top

if TYPE_CHECKING:
    from quorumlog.client.admin.describe import ClusterStatus, NodeStatus

# They fit 80 columns, with a long host name and a billion entries; -o wide shows the rest.
_TITLES = ("NODE", "ROLE", "ADDRESS", "TERM", "COMMIT", "LAG", "SIZE", "UPTIME")
_TITLES_WIDE = (
    "NODE",
    "ROLE",
    "ADDRESS",
    "PEER ADDRESS",
    "HTTP",
    "TERM",
    "COMMIT",
    "APPLIED",
    "LAG",
    "LOG",
    "SIZE",
    "SEGMENTS",
    "FSYNC P99",
    "DISK FREE",
    "FILES",
    "VERSION",
    "UPTIME",
    "NOTES",
)


@command(
    "status",
    "show all nodes",
    CONNECTION,
    OUTPUT,
    aliases=("st",),
    example=("quorumlog cluster status", "quorumlog cluster status -o wide"),
)
async def status(options: Options) -> int:
    """Show all nodes, with their problems below the table.

    Exit code 0: the cluster has a leader; 1: it has none.
    """
    async with client_of(options) as client:
        found = await client.status()
    code = 0 if found.leader_id else 1
    if print_structured(found, options.output):
        return code
    lags = _lags(found)
    if options.output == "wide":
        rows = [_wide_row(found, node, lags.get(node.node_id)) for node in found.nodes]
        print_table(_TITLES_WIDE, rows)
    else:
        print_table(_TITLES, [_row(found, node, lags.get(node.node_id)) for node in found.nodes])
        print_notes(found)
    say(f"\n{_summary(found)}")
    if not found.leader_id and is_from_outside(found):
        note(f"hint: {ASK_A_MEMBER}")
    elif not found.leader_id:
        note("hint: writes fail until a majority of the nodes can reach each other and elect a leader")
    return code


def _summary(status: ClusterStatus) -> str:
    reachable = sum(node.reachable for node in status.nodes)
    leader = status.leader_id or "none"
    return (
        f"cluster {status.cluster}: leader {leader}, term {status.term}, sync {status.sync_policy}, "
        f"{reachable} of {len(status.nodes)} nodes answer"
    )


def _lags(status: ClusterStatus) -> dict[str, int]:
    """Return how many entries each node is behind, as the leader reports it."""
    leader = next((node for node in status.nodes if node.node_id == status.leader_id), None)
    return {} if leader is None else {peer.node_id: peer.lag for peer in leader.peers}


def _role_cell(status: ClusterStatus, node: NodeStatus) -> Styled:
    role = role_of(status, node)
    return Styled("leader *" if role == "leader" else role, ROLE_STYLES.get(role, ""))


def _row(status: ClusterStatus, node: NodeStatus, lag: int | None) -> tuple[object, ...]:
    head = (node.node_id, _role_cell(status, node), node.client_address)
    if not node.reachable:
        return (*head, *[None] * (len(_TITLES) - len(head)))
    return (*head, node.term, node.commit_index, lag, sized(node.log_bytes), lasting(node.uptime_ms))


def _wide_row(status: ClusterStatus, node: NodeStatus, lag: int | None) -> tuple[object, ...]:
    head = (node.node_id, _role_cell(status, node), node.client_address, node.peer_address)
    notes = "; ".join(notes_on(status, node.node_id))
    if not node.reachable:
        return (*head, *[None] * (len(_TITLES_WIDE) - len(head) - 1), notes)
    return (
        *head,
        node.http_address,
        node.term,
        node.commit_index,
        node.applied_index,
        lag,
        f"{node.log_start}..{node.log_end}",
        sized(node.log_bytes),
        node.segments,
        f"{node.fsync_p99_us / 1000:g} ms" if node.fsync_count else None,
        sized(node.disk_free_bytes) if node.disk_total_bytes else None,
        f"{node.open_files}/{node.open_files_max or '-'}" if node.open_files else None,
        node.version,
        lasting(node.uptime_ms),
        notes,
    )


cluster = Group(
    "cluster",
    "Show the nodes; change members, leader and settings.",
    status,
    top,
    add,
    remove,
    set_address,
    transfer,
    check_stop,
    members,
    config,
    upgrade,
    undo_clean,
    rewind_time,
    reset,
)
