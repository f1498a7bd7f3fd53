"""Real nodes under load, and a byte that changes on one disk: noticed, fenced, fetched, equal again."""

from __future__ import annotations

import grpc
import pytest

from tests.support.cluster.disks import alarms, content, flip, sealed_logs, verify
from tests.support.load import Load, check_replica
from tests.support.nodes import StartCluster
from tests.support.waiting import eventually

SETTINGS = {"log.segment_bytes": "64KiB", "log.scrub_mb_per_s": 0}


@pytest.mark.parametrize("suffix", ["log", "view", "state"])
@pytest.mark.sample(3, reason="tests/unit/storage/test_scrub.py has each kind of file")
def test_a_flipped_byte_is_found_by_verify_and_repaired_under_load(
    start_cluster: StartCluster, suffix: str
) -> None:
    """Other replicas serve, nothing is truncated, and the files are equal in the end."""
    cluster = start_cluster(settings=SETTINGS)
    cluster.replica("n1").create_topic("t")
    damaged = cluster.followers()[0]
    with Load("a", cluster.bootstrap_servers, "t") as load:
        while len(sealed_logs(cluster, damaged)) < 4:
            load.wait_for_more(200)
        victim = sealed_logs(cluster, damaged)[1].with_suffix(f".{suffix}")
        before = content(victim)
        flip(victim, len(before) - 3)
        code, report = verify(cluster)
        assert code == 1
        assert list(report["damage"]) == [damaged]  # type: ignore[call-overload]
        load.wait_for_more()
        eventually(lambda: content(victim) == before, f"{victim.name} is repaired", 60)
        eventually(lambda: alarms(cluster, damaged) == [], "the alarm is cleared", 30)
        load.wait_for_more()
        promised = load.finish()
    for node in cluster:
        check_replica(cluster.replica(node.node_id), "t", promised)
    log = cluster[damaged].log_text()
    assert f"corrupt file, not served until it is repaired: {victim.name}" in log
    assert f"{victim.name} is intact" in log
    code, report = verify(cluster)
    assert (code, report["equal"], report["damage"]) == (0, True, {})
    for path in sealed_logs(cluster, damaged):
        others = [cluster[name].data / "group-0" / "log" / path.name for name in cluster.running]
        assert len({content(other) for other in others}) == 1, path.name


def test_the_scrub_finds_it_by_itself_and_readers_are_told_meanwhile(start_cluster: StartCluster) -> None:
    """With its peers away the node keeps the fence: DATA_LOSS with the segment, and the rest is served."""
    settings = {**SETTINGS, "log.scrub_mb_per_s": 100, "log.scrub_period": "200ms"}
    cluster = start_cluster(settings=settings)
    cluster.replica("n1").create_topic("t")
    damaged = cluster.followers()[0]
    with Load("a", cluster.bootstrap_servers, "t") as load:
        while len(sealed_logs(cluster, damaged)) < 3:
            load.wait_for_more(200)
        promised = load.finish()
    cluster.wait_until_applied(promised[-1].raft_index)
    others = [node.node_id for node in cluster if node.node_id != damaged]
    for name in others:
        cluster[name].kill()
    victim = sealed_logs(cluster, damaged)[1]
    flip(victim, victim.stat().st_size - 3)
    eventually(lambda: alarms(cluster, damaged) == [f"DAMAGE {victim.name}"], "the scrub finds it", 60)
    with pytest.raises(grpc.RpcError) as caught:
        cluster.replica(damaged).values("t")
    assert caught.value.code() == grpc.StatusCode.DATA_LOSS
    assert victim.name in caught.value.details()
    cluster.start(*others)
    eventually(lambda: alarms(cluster, damaged) == [], "it is repaired when a peer is back", 60)
    check_replica(cluster.replica(damaged), "t", promised)
