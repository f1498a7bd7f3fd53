"""The checks of doctor: each problem, with its advice."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from quorumlog.client.admin.describe import ClusterStatus, Member, NodeStatus, PeerStatus
from quorumlog.command.doctor.checkup import (
    ALARMS,
    Check,
    Clock,
    Evidence,
    HttpProbe,
    Outcome,
    Probe,
    examine,
    worst,
)
from quorumlog.raft.base.alarms import Alarm
from tests.support.command.checkup import DAY_MS, GIB, NAMES, NOW_MS, node

NODES = (node("n1", leads=True), node("n2"), node("n3"))
CLOCK = Clock(0.0002, 0.001)


def probe(of: NodeStatus, *, given: bool = True, clock: Clock | None = CLOCK, trip_s: float = 0.001) -> Probe:
    return Probe(of.client_address, given, "", of, trip_s, clock)


def evidence(*nodes: NodeStatus, leader_id: str = "n1") -> Evidence:
    """Return the evidence of these nodes; unreachable ones do not answer."""
    probes = tuple(
        probe(each) if each.reachable else Probe(each.client_address, True, "connection refused")
        for each in nodes
    )
    http = tuple(HttpProbe(each.node_id, each.http_address, 200, "ok\n") for each in nodes if each.reachable)
    status = ClusterStatus("test", leader_id, 3, nodes, "always")
    return Evidence(NOW_MS, "1.0", probes, status, http, True, NOW_MS + 90 * DAY_MS)


WELL = evidence(*NODES)


def with_node(changed: NodeStatus) -> Evidence:
    return evidence(*(changed if each.node_id == changed.node_id else each for each in NODES))


def with_probe(changed: Probe) -> Evidence:
    kept = [each for each in WELL.probes if each.node is None or each.node.node_id != "n2"]
    return replace(WELL, probes=(*kept, changed))


def with_n2(**changes: Any) -> Evidence:
    return with_node(replace(NODES[1], **changes))


def troubles(seen: Evidence) -> list[Check]:
    return [check for check in examine(seen) if check.outcome != "ok"]


def test_without_a_majority_the_advice_names_a_reset_and_backups() -> None:
    empty = (replace(each, not_voting="it is empty", alarms=("REFUSED",)) for each in NODES[1:])
    advice = {check.name: check.advice for check in troubles(evidence(NODES[0], *empty, leader_id=""))}
    assert "quorumlog cluster reset" in advice["quorum"]
    assert "backup" in advice["quorum"]
    assert "start" not in advice["leader"], "all nodes are running"
    assert "cluster add" not in advice["state"], "it needs a leader"
    assert advice["alarm"].startswith("first restore quorum")
    assert "reset" not in str(troubles(evidence(*NODES[:2], SILENT)))


def test_a_full_table_of_groups_names_the_expiry_of_one_group() -> None:
    (check,) = troubles(with_n2(alarms=("TABLE_NEARLY_FULL groups",)))
    assert "group set GROUP --expires-after" in check.advice


def test_a_stale_node_is_reported_unless_there_is_no_leader() -> None:
    (check,) = troubles(with_n2(stale="it lags"))
    assert (check.subject, check.outcome) == ("n2", "warning")
    assert "it lags" not in str(troubles(evidence(replace(NODES[1], stale="it lags"), leader_id="")))


def test_an_external_address_counts_only_if_its_own_node_answers() -> None:
    published = replace(NODES[1], external_address="localhost:9660")
    seen = with_node(published)
    rest = (probe(NODES[0]), probe(NODES[2]), Probe("n2:9650", False, "unknown name"))
    own, other = (replace(probe(each), address="localhost:9660") for each in (published, NODES[0]))
    assert troubles(replace(seen, probes=(*rest, own))) == []
    assert "can reach localhost:9660" in str(troubles(replace(seen, probes=(*rest, other))))


@pytest.mark.parametrize(
    ("free", "total", "outcomes"),
    [
        (0, 1_000_000, ["failed"]),
        (31, 100, ["failed"]),
        (99_999, 1_000_000, ["warning"]),
        (100_000, 1_000_000, []),
        (0, 0, []),
    ],
)
def test_a_disk_is_judged_by_its_inodes_if_it_counts_them(free: int, total: int, outcomes: list[str]) -> None:
    checks = troubles(with_n2(disk_free_inodes=free, disk_total_inodes=total))
    assert [check.outcome for check in checks] == outcomes
    assert all("inodes" in check.advice and "retain" not in check.advice for check in checks)


def test_a_full_disk_names_the_topics_that_hold_most() -> None:
    seen = replace(with_n2(disk_free_bytes=0), largest=(("clicks", 3 * GIB), ("orders", 2_000)))
    assert any(
        "largest topics: clicks (3.0 GiB), orders (2.0 KiB)" in check.advice for check in troubles(seen)
    )


@pytest.mark.parametrize(
    ("level", "supported", "is_mentioned"),
    [(1, (2, 2, 2), True), (2, (2, 2, 2), False), (1, (2, 0, 2), False), (0, (2, 2, 2), False)],
)
def test_a_feature_level_is_mentioned_when_it_can_be_raised(
    level: int, supported: tuple[int, ...], is_mentioned: bool
) -> None:
    seen = evidence(*(replace(each, feature_level_max=n) for each, n in zip(NODES, supported, strict=True)))
    assert seen.status is not None
    found = troubles(replace(seen, status=replace(seen.status, feature_level=level)))
    assert ["quorumlog cluster upgrade" in check.advice for check in found] == [True] * is_mentioned


def test_a_nearly_full_table_is_reported_with_its_usage() -> None:
    seen = replace(with_n2(alarms=("TABLE_NEARLY_FULL groups",)), table_usage=(("groups", 8_500, 10_000),))
    assert [each.found for each in troubles(seen)] == ["TABLE_NEARLY_FULL groups: 8,500 of 10,000 used"]


def test_a_healthy_cluster_passes_all_checks() -> None:
    checks = examine(WELL)
    assert troubles(WELL) == []
    assert worst(checks) == "ok"
    assert {check.name for check in checks} == {
        "server", "leader", "quorum", "sync policy", "state", "replication", "round trip", "clock", "fsync",
        "disk", "descriptors", "memory", "load", "http", "certificate", "versions", "encryption",
    }  # fmt: skip
    assert not any(check.advice for check in checks)


SILENT = replace(node("n3"), reachable=False, error="UNAVAILABLE: refused")
REFUSED = replace(
    NODES[0],
    peers=(PeerStatus("n2", False, "", 0, 0, "not a member"), PeerStatus("n3", True, "replicate", 10, 0, "")),
)
CUT = replace(
    NODES[0], peers=(PeerStatus("n2", False, "", 0, 0, ""), PeerStatus("n3", True, "replicate", 10, 0, ""))
)
BEHIND = replace(
    NODES[0],
    peers=(PeerStatus("n2", True, "probe", 10, 5_000, ""), PeerStatus("n3", True, "replicate", 10, 0, "")),
)
UNSAFE = ClusterStatus("test", "n1", 3, NODES, "os")
NOT_READY = HttpProbe("n2", "n2:9652", 503, "[-]caught_up failed: far behind\n[+]leader ok\n")
LEARNER = replace(NODES[0], members=(*NODES[0].members[:2], Member("n3", "n3:9651", True, "")))


@pytest.mark.parametrize(
    ("seen", "name", "subject", "outcome", "found", "advice"),
    [
        (
            evidence(*NODES[:2], SILENT),
            "state",
            "n3",
            "failed",
            "UNAVAILABLE: refused",
            "check that the node is running",
        ),
        (evidence(*NODES[:2], SILENT), "quorum", "", "warning", "2 of 3 voters", "start or repair n3"),
        (
            evidence(NODES[0], replace(SILENT, node_id="n2"), SILENT, leader_id=""),
            "quorum",
            "",
            "failed",
            "1 of 3 voters up; quorum is lost",
            "n2, n3",
        ),
        (evidence(*NODES, leader_id=""), "leader", "", "failed", "no leader: all writes fail", "peer ports"),
        (with_n2(leader_id="n3"), "leader", "", "warning", "n2 follows n3", "an election may be in progress"),
        (replace(WELL, status=UNSAFE), "sync policy", "", "warning", "os", "always"),
        (with_n2(alarms=("DISK_FULL",)), "alarm", "n2", "failed", "DISK_FULL", "free up disk space"),
        (with_n2(alarms=("KEY_ROTATION_DUE",)), "alarm", "n2", "warning", "KEY_ROTATION_DUE", "key use"),
        (with_n2(not_voting="empty"), "state", "n2", "failed", "empty", "cluster add"),
        (with_node(LEARNER), "state", "n3", "warning", "learner becomes a voter", ""),
        (with_node(REFUSED), "replication", "n2", "failed", "not a member", "remove the node"),
        (with_node(CUT), "replication", "n2", "failed", "n1 is not connected to this", "n2:9651"),
        (with_node(BEHIND), "replication", "n2", "warning", "5,000 entries behind", "wait"),
        (with_probe(probe(NODES[1], trip_s=0.2)), "round trip", "n2", "warning", "200.0 ms", "slow"),
        (
            with_probe(probe(NODES[1], clock=Clock(3, 0.01))),
            "clock",
            "n2",
            "warning",
            "3.0 s ahead of",
            "NTP",
        ),
        (
            with_probe(probe(NODES[1], clock=Clock(-90, 0.01))),
            "clock",
            "n2",
            "failed",
            "90.0 s behind",
            "NTP",
        ),
        (with_n2(fsync_p99_us=250_000), "fsync", "n2", "warning", "250 ms", "disk"),
        (
            with_n2(fsync_p99_us=2_500_000, fsync_p50_us=1_000_000),
            "fsync",
            "n2",
            "failed",
            "2.5 s",
            "disk",
        ),
        (with_n2(fsync_count=0), "fsync", "n2", "unknown", "no fsync since startup", ""),
        (with_n2(disk_free_bytes=5 * GIB), "disk", "n2", "warning", "5.0 GiB of", "retention"),
        (with_n2(disk_free_bytes=0), "disk", "n2", "failed", "0 B of", "retention"),
        (with_n2(disk_total_bytes=0), "disk", "n2", "unknown", "cannot determine its disk usage", ""),
        (
            with_n2(copies_unnoticed="nfs"),
            "copies",
            "n2",
            "warning",
            "not notice a rollback of its data directory: nfs",
            "xfs",
        ),
        (with_n2(requests_waiting=3), "memory", "n2", "warning", "3 callers waiting", "quota"),
        (with_n2(queue_delay_us=400_000), "load", "n2", "warning", "400 ms; 7 requests shed", "CPU"),
        (with_n2(shortages=("too little CPU",)), "resources", "n2", "warning", "too little CPU", "raise"),
        (with_n2(open_files=1000), "descriptors", "n2", "warning", "1,000 of 1,024", "limit"),
        (with_n2(certificate_expires_ms=0), "encryption", "", "warning", "proxy", "restrict"),
        (with_n2(version="0.9"), "versions", "", "warning", "n2 0.9", "one by one"),
        (replace(WELL, version="2.0"), "versions", "", "warning", "CLI 2.0", "one by one"),
        (
            replace(WELL, speaks_tls=False),
            "encryption",
            "",
            "warning",
            "anyone who can reach the ports",
            "certs",
        ),
        (
            replace(WELL, certificate_expires_ms=NOW_MS - DAY_MS),
            "certificate",
            "this client",
            "failed",
            "expired 24 h ago",
            "replace the certificate",
        ),
        (
            with_n2(certificate_expires_ms=NOW_MS + 5 * DAY_MS),
            "certificate",
            "n2",
            "warning",
            "expires in 5 d",
            "replace the certificate",
        ),
        (
            replace(WELL, http=(NOT_READY,)),
            "http",
            "n2",
            "warning",
            "caught_up failed: far behind",
            "",
        ),
        (
            replace(WELL, http=(HttpProbe("n2", "n2:9652", 0, "Connection refused"),)),
            "http",
            "n2",
            "warning",
            "is unreachable: Connection refused",
            "http.advertise",
        ),
        (
            with_probe(Probe("n2:9650", False, "the name does not resolve")),
            "address",
            "n2",
            "warning",
            "the name does not resolve",
            "client.advertise",
        ),
        (
            with_probe(probe(replace(NODES[2], client_address="n2:9650"), given=False)),
            "address",
            "n2",
            "failed",
            "which is the address of n3",
            "own address",
        ),
    ],
)
def test_each_problem_is_found_with_advice(
    seen: Evidence, name: str, subject: str, outcome: Outcome, found: str, advice: str
) -> None:
    (check,) = [each for each in troubles(seen) if (each.name, each.subject) == (name, subject)]
    assert check.outcome == outcome
    assert found in check.found
    assert advice in check.advice
    assert worst(examine(seen)) in (outcome, "failed", "warning")


@pytest.mark.parametrize(
    ("cause", "advice"),
    [
        ("the name does not resolve", "DNS"),
        ("connection refused", "check that the node is running"),
        ("TLS handshake failed: the server uses plaintext", "omit --ca"),
        ("TLS handshake failed: the server's certificate is not signed by the given CA", "set --ca"),
        ("connection closed by peer", "add --ca, --cert and --cert-key"),
        ("not a gRPC server (it speaks HTTP/1)", "client port"),
        ("unknown method: not a quorumlog node, or an incompatible version", "versions"),
        ("request timed out", "hangs"),
    ],
)
def test_a_server_that_does_not_answer_fails_its_check(cause: str, advice: str) -> None:
    seen = Evidence(NOW_MS, "1.0", (Probe("n1:9650", True, cause),), None, (), False)
    (check,) = examine(seen)
    assert (check.name, check.outcome, check.found) == ("server", "failed", cause)
    assert advice in check.advice


def test_nodes_that_run_in_containers_are_reached_through_one() -> None:
    """Only the first one has a published port; this machine cannot resolve the names of the others."""
    unknown = [Probe(each.client_address, False, "the name does not resolve") for each in NODES]
    published = replace(probe(NODES[0]), address="localhost:9650")
    seen = replace(WELL, probes=(published, *unknown))
    outcomes = {(check.name, check.subject): check.outcome for check in examine(seen)}
    assert outcomes["quorum", ""] == "ok"
    assert [outcomes["address", name] for name in NAMES] == ["warning"] * 3
    assert [outcomes["clock", name] for name in NAMES] == ["ok", "unknown", "unknown"]
    assert outcomes["disk", "n3"] == "ok", "the other nodes report it"


def test_a_single_voter_is_ok_with_an_explanation() -> None:
    alone = replace(NODES[0], members=NODES[0].members[:1], peers=())
    (check,) = [each for each in examine(evidence(alone)) if each.name == "quorum"]
    assert check == Check("quorum", "", "ok", "single voter: no fault tolerance")


def test_each_alarm_of_a_node_comes_with_advice() -> None:
    assert set(ALARMS) == set(Alarm)
