"""`quorumlog cluster status | upgrade | undo-clean | rewind-time`, and the group of cluster commands."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

import click

from quorumlog.command.cluster.config import config
from quorumlog.command.cluster.members import (
    add,
    check_stop,
    members,
    print_notes,
    remove,
    reset,
    set_address,
    transfer,
)
from quorumlog.command.shell.common_options import CONNECTION, OUTPUT
from quorumlog.command.shell.completions import complete_topics
from quorumlog.command.shell.connection import client_of
from quorumlog.command.shell.parser import Group, Options, command
from quorumlog.command.terminal.node_notes import (
    ASK_A_MEMBER,
    ROLE_STYLES,
    is_from_outside,
    notes_on,
    role_of,
)
from quorumlog.command.terminal.output import (
    Styled,
    format_duration,
    format_size,
    print_info,
    print_result,
    print_structured,
    print_table,
)
from quorumlog.command.top.command import top

if TYPE_CHECKING:
    from quorumlog.client.admin.describe import ClusterStatus, NodeStatus

_DIFFERENCE_MS_MAX: Final = 60_000  # the clock difference that `quorumlog doctor` accepts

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
    print_result(f"\n{_summary(found)}")
    if not found.leader_id and is_from_outside(found):
        print_info(f"hint: {ASK_A_MEMBER}")
    elif not found.leader_id:
        print_info("hint: writes fail until a majority of the nodes can reach each other and elect a leader")
    return code


def _summary(status: ClusterStatus) -> str:
    reachable = sum(node.reachable for node in status.nodes)
    leader = status.leader_id or "none"
    return (
        f"cluster {status.cluster}: leader {leader}, term {status.term}, sync {status.sync_policy}, "
        f"{reachable} of {len(status.nodes)} nodes reachable"
    )


def _lags(status: ClusterStatus) -> dict[str, int]:
    """Return how many entries each node is behind, as far as the leader knows."""
    leader = next((node for node in status.nodes if node.node_id == status.leader_id), None)
    return {} if leader is None else {peer.node_id: peer.lag for peer in leader.peers if peer.has_lag}


def _role_cell(status: ClusterStatus, node: NodeStatus) -> Styled:
    role = role_of(status, node)
    return Styled("leader *" if role == "leader" else role, ROLE_STYLES.get(role, ""))


def _row(status: ClusterStatus, node: NodeStatus, lag: int | None) -> tuple[object, ...]:
    head = (node.node_id, _role_cell(status, node), node.client_address)
    if not node.reachable:
        return (*head, *[None] * (len(_TITLES) - len(head)))
    return (
        *head,
        node.term,
        node.commit_index,
        lag,
        format_size(node.log_bytes),
        format_duration(node.uptime_ms),
    )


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
        format_size(node.log_bytes),
        node.segments,
        f"{node.fsync_p99_us / 1000:g} ms" if node.fsync_count else None,
        format_size(node.disk_free_bytes) if node.disk_total_bytes else None,
        f"{node.open_files}/{node.open_files_max or '-'}" if node.open_files else None,
        node.version,
        format_duration(node.uptime_ms),
        notes,
    )


@command(
    "upgrade",
    "raise the feature level now",
    CONNECTION,
    OUTPUT,
    example="quorumlog cluster upgrade",
)
async def upgrade(options: Options) -> int:
    """Raise the cluster's feature level now, after every node has been upgraded.

    The level otherwise rises by itself a day after the last node was upgraded, unless a node has
    `pin_feature_level`. This command raises it to the highest level that all nodes support, even if it is
    pinned. It cannot be undone: afterwards, older versions refuse to open the log.
    """
    async with client_of(options) as client:
        before = (await client.status(local=True)).feature_level
        level = await client.upgrade()
    if not print_structured({"feature_level": level, "before": before}, options.output):
        change = "unchanged" if level == before else f"raised from {before}"
        print_result(f"feature level {level} ({change})")
    return 0


@command(
    "undo-clean",
    "undo recent compactions",
    CONNECTION,
    OUTPUT,
    example=("quorumlog cluster undo-clean", "quorumlog cluster undo-clean orders"),
)
@click.argument("topics", nargs=-1, metavar="NAME", shell_complete=complete_topics)
async def undo_clean(options: Options) -> int:
    """Undo recent compactions, and restore the records that they deleted.

    Use this if a topic was compacted by mistake; it also turns compaction off for that topic. Without NAME,
    it applies to every topic with a compaction that can be undone. The window is log.clean_undo, one hour by
    default.
    """
    async with client_of(options) as client:
        names = options.topics or [
            topic.name
            for topic in await client.list_topics()
            if topic.archived is not None and topic.archived.may_be_undone
        ]
        undone = [await client.undo_compaction(name) for name in names]
    if not print_structured(undone, options.output):
        if not undone:
            print_info("no compaction is recent enough to undo; the setting log.clean_undo is the time limit")
        for topic in undone:
            print_result(f"{topic.name}: compaction undone and disabled")
    return 0


@command(
    "rewind-time",
    "correct append times after node clocks ran ahead",
    CONNECTION,
    OUTPUT,
    example="quorumlog cluster rewind-time",
)
async def rewind_time(options: Options) -> int:
    """Set the cluster's append time back to the nodes' clocks, which clears the alarm LOG_TIME_AHEAD.

    Records with an append time in the future then count as appended now. This cannot be undone, so correct
    the clocks first. The command refuses if a node's clock is more than a minute behind this machine's. If
    the append time is not ahead, nothing changes.
    """
    from quorumlog.client.base.errors import InvalidRequest

    async with client_of(options) as client:
        now_ms = time.time_ns() // 1_000_000
        for node in (await client.status()).nodes:
            if node.clock_ms and (behind_ms := now_ms - node.clock_ms) > _DIFFERENCE_MS_MAX:
                problem = (
                    f"the clock of {node.node_id} is {format_duration(behind_ms)} behind that of this machine"
                )
                raise InvalidRequest(problem, hint="correct the clocks first: quorumlog doctor shows them")
        await client.set_setting("log.time", "now")
    if not print_structured({"log.time": "now"}, options.output):
        print_result("the append time of new records now matches the nodes' clocks")
    return 0


cluster = Group(
    "cluster",
    "Show the cluster's status; change its members, leader and settings.",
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
