"""The status of a healthy node, as `doctor` sees it."""

from __future__ import annotations

from quorumlog.client.admin.describe import Member, NodeStatus, PeerStatus

NAMES = ("n1", "n2", "n3")
NOW_MS = 1_700_000_000_000
DAY_MS = 86_400_000
GIB = 1 << 30


def node(name: str, *, leads: bool = False) -> NodeStatus:
    peers = tuple(PeerStatus(each, True, "replicate", 10, 0, "") for each in NAMES if each != name)
    return NodeStatus(
        node_id=name,
        client_address=f"{name}:9650",
        peer_address=f"{name}:9651",
        reachable=True,
        error="",
        role="leader" if leads else "follower",
        term=3,
        leader_id="n1",
        commit_index=10,
        applied_index=10,
        log_start=1,
        log_end=10,
        durable_index=10,
        peers=peers if leads else (),
        log_bytes=2048,
        segments=1,
        version="1.0",
        uptime_ms=60_000,
        alarms=(),
        members=tuple(Member(each, f"{each}:9651", False, "") for each in NAMES),
        not_voting="",
        http_address=f"{name}:9652",
        clock_ms=NOW_MS,
        disk_free_bytes=50 * GIB,
        disk_total_bytes=100 * GIB,
        fsync_count=100,
        fsync_p50_us=500,
        fsync_p99_us=2_500,
        open_files=40,
        open_files_max=1024,
        request_budget_bytes=32 << 20,
        shed_count=7,
        certificate_expires_ms=NOW_MS + 90 * DAY_MS,
    )
