"""The status of every node, including nodes that do not answer."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import grpc
import pytest

from quorumlog.node.base.refusal import shutting_down
from quorumlog.node.config.settings import SETTINGS
from quorumlog.node.peers import status
from quorumlog.node.service.settings import LIMITS
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.methods import Method
from quorumlog.raft.base.status import PeerState
from tests.support.local_node import TIMEOUT_S, LocalNode, error_info


def peer(node_id: str, address: str | None, match: int = 0, state: str = "") -> PeerState:
    return PeerState(node_id, "127.0.0.1:1", address is not None, address, state, match)


async def test_a_node_describes_itself(node: LocalNode) -> None:
    await node.create("orders")
    response = await node.cluster.Status(service_pb2.StatusRequest(local=True), timeout=TIMEOUT_S)
    (own,) = response.nodes
    assert (response.cluster, response.leader_id, response.term) == ("test", "n1", node.engine.term)
    assert response.sync_policy == entry_pb2.SYNC_ALWAYS
    assert (own.node_id, own.role, own.reachable) == ("n1", "leader", True)
    assert own.client_address == node.address
    assert (own.log_start, own.log_end, own.applied_index, own.durable_index) == (1, 2, 2, 2)
    assert own.segments == 1
    assert own.log_bytes > 4096
    assert own.version


async def test_all_nodes_are_asked_and_those_that_do_not_answer_are_listed_with_why(
    pair: tuple[LocalNode, LocalNode],
) -> None:
    leader, follower = pair
    await leader.create("orders")
    leader.engine.peers = {
        "n4": peer("n4", None),
        "n3": peer("n3", "127.0.0.1:1"),
        "n2": peer("n2", follower.address, 1, "replicate"),
    }
    leader.engine.alarms.add("DISK_FULL")
    response = await leader.cluster.Status(service_pb2.StatusRequest(), timeout=TIMEOUT_S)
    assert [node.node_id for node in response.nodes] == ["n1", "n2", "n3", "n4"]
    own, second, third, fourth = response.nodes
    assert (second.role, second.leader_id, second.applied_index) == ("follower", "n1", 2)
    assert not third.reachable
    assert third.error
    assert "UNAVAILABLE" not in third.error
    assert not fourth.reachable
    assert "never connected" in fourth.error
    assert [(each.node_id, each.state, each.match_index, each.lag) for each in own.peers] == [
        ("n2", "replicate", 1, 1),
        ("n3", "", 0, 0),
        ("n4", "", 0, 0),
    ]
    assert list(own.alarms) == ["DISK_FULL"]


async def test_a_peer_that_has_acknowledged_nothing_has_a_lag_only_if_it_reports_its_commit_index(
    pair: tuple[LocalNode, LocalNode],
) -> None:
    leader, follower = pair
    await leader.create("orders")
    leader.engine.peers = {
        "n2": peer("n2", follower.address, 0, "probe"),
        "n3": peer("n3", None, 0, "probe"),
        "n4": peer("n4", None, 0, "snapshot"),
    }

    async def lags(node: LocalNode, *, local: bool) -> list[int | None]:
        response = await node.cluster.Status(service_pb2.StatusRequest(local=local), timeout=TIMEOUT_S)
        return [None if each.lag_unknown else each.lag for each in response.nodes[0].peers]

    end = leader.engine.status().last_index
    assert await lags(leader, local=True) == [None, None, end]
    assert await lags(leader, local=False) == [0, None, end]
    follower.engine.peers = {"n1": peer("n1", leader.address)}
    assert await lags(follower, local=True) == [None]


async def test_settings_of_the_cluster_and_of_the_node_are_listed(node: LocalNode) -> None:
    await change(node, "log.sync", "os")
    response = await node.cluster.DescribeSettings(service_pb2.DescribeSettingsRequest(), timeout=TIMEOUT_S)
    settings = {each.key: each for each in response.settings}
    assert (settings["log.sync"].value, settings["log.sync"].replicated) == ("os", True)
    assert (settings["node_id"].value, settings["node_id"].source) == (response.node_id, "test")
    assert (settings["log.segment_bytes"].value, settings["log.segment_bytes"].source) == ("64MiB", "default")
    assert settings["tls.key"].source == "", "it is not set"
    assert {each.key for each in response.settings if not each.replicated} == set(SETTINGS) - set(LIMITS)


async def change(node: LocalNode, key: str, value: str) -> service_pb2.Setting:
    """Set it, and return how it is described then."""
    request = service_pb2.SetSettingRequest(key=key, value=value)
    await node.cluster.SetSetting(request, timeout=TIMEOUT_S)
    response = await node.cluster.DescribeSettings(service_pb2.DescribeSettingsRequest(), timeout=TIMEOUT_S)
    (setting,) = (each for each in response.settings if each.key == key)
    return setting


@pytest.mark.parametrize(
    ("key", "value", "shown", "own"),
    [
        ("log.retention_age", "36h", "1d12h", ""),
        ("log.retention_age", "none", "none", ""),
        ("log.retention_bytes", "1024MiB", "1GiB", ""),
        ("log.reclaim_within", "0s", "0s", "24h"),
        ("log.replay_bytes", "100", "100", "1GiB"),
    ],
)
async def test_the_cluster_s_limit_of_the_log_counts_until_it_is_taken_back(
    node: LocalNode, key: str, value: str, shown: str, own: str
) -> None:
    setting = await change(node, key, value)
    assert (setting.value, setting.source, setting.replicated) == (shown, "the cluster", True)
    setting = await change(node, key, "default")
    assert (setting.value, setting.source) == (own, "default" if own else "")


@pytest.mark.parametrize(
    ("key", "value", "said"),
    [
        ("log.sync", "never", "log.sync: expected one of always, interval, os, got 'never'"),
        ("log.retention_age", "7", "log.retention_age: expected a duration"),
        ("log.retention_age", "10ms", "at least 1s, or none"),
        ("log.retention_bytes", "1", "at least log.segment_bytes (64MiB), or none"),
        ("log.replay_bytes", "none", "log.replay_bytes: expected a size"),
        ("log.scrub_mb_per_s", "1", "is a per-node setting; the cluster-wide settings are log.sync"),
        ("log.retention", "7d", "unknown setting 'log.retention'; the cluster-wide settings are log.sync"),
    ],
)
async def test_a_wrong_setting_is_refused(node: LocalNode, key: str, value: str, said: str) -> None:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await change(node, key, value)
    assert error_info(caught.value).reason == "BAD_REQUEST"
    assert said in (caught.value.details() or "")
    assert not node.engine.machine.log_limits
    assert node.engine.machine.sync_policy == entry_pb2.SYNC_ALWAYS


async def test_bytes_that_are_no_request_are_refused(node: LocalNode) -> None:
    for method in ("Status", "SetSetting"):
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await node.channel.unary_unary(f"/quorumlog.v1.Cluster/{method}")(b"\xff", timeout=TIMEOUT_S)
        assert error_info(caught.value).reason == "BAD_REQUEST"


async def test_a_status_can_wait_for_the_successor_of_a_leader(start_node):
    node = await start_node("n1")
    node.engine.follow("n2", "127.0.0.1:1")
    request = service_pb2.StatusRequest(local=True, replaced_leader="n2", timeout_ms=20)
    assert (await node.cluster.Status(request)).leader_id == "n2"

    request.timeout_ms = 0
    waiting = asyncio.ensure_future(node.cluster.Status(request))
    await node.cluster.Status(service_pb2.StatusRequest(local=True))
    node.engine.lose_leader()
    await node.cluster.Status(service_pb2.StatusRequest(local=True))
    node.engine.follow("n3", "127.0.0.1:2")
    assert (await waiting).leader_id == "n3"


async def test_every_cluster_setting_returns_to_its_default(node: LocalNode) -> None:
    described = await node.cluster.DescribeSettings(service_pb2.DescribeSettingsRequest(), timeout=TIMEOUT_S)
    assert (await change(node, "log.sync", "os")).value == "os"
    for setting in described.settings:
        if setting.replicated:
            assert await change(node, setting.key, "default") == setting


async def test_the_uptime_is_in_milliseconds(start_node, monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: 100.0, time=status.time.time)
    monkeypatch.setattr(status, "time", clock)
    node = await start_node()
    clock.monotonic = lambda: 160.0
    response = await node.cluster.Status(service_pb2.StatusRequest(local=True), timeout=TIMEOUT_S)
    assert response.nodes[0].uptime_ms == 60_000


async def test_only_a_node_that_does_not_vote_reports_the_leader_that_its_peers_know(pair):
    leader, follower = pair
    follower.engine.peers = {"n1": peer("n1", leader.address)}
    follower.engine.lose_leader()
    statuses = follower.node._parts.statuses
    assert (await statuses.gather(TIMEOUT_S)).leader_id == ""
    follower.engine.why_not_voting = "it was removed"
    assert (await statuses.gather(TIMEOUT_S)).leader_id == "n1"


async def test_a_peer_that_is_unavailable_once_is_still_reachable(pair):
    leader, follower = pair
    leader.engine.peers = {"n2": peer("n2", follower.address)}
    handlers = follower.node.services.runner.handlers
    usual = handlers[Method.STATUS]

    async def unavailable_once(request, call):
        handlers[Method.STATUS] = usual
        raise shutting_down()

    handlers[Method.STATUS] = unavailable_once
    response = await leader.node._parts.statuses.gather(TIMEOUT_S)
    assert [each.reachable for each in response.nodes] == [True, True]
    assert handlers[Method.STATUS] is usual


async def test_a_disconnected_peer_is_unready_and_a_current_one_is_not(pair, monkeypatch):
    monkeypatch.setattr(status, "_FIGURES_S", TIMEOUT_S)
    leader, follower = pair
    follower.engine.peers = {"n1": peer("n1", leader.address), "n3": peer("n3", None)}
    assert await follower.node._parts.statuses.unready_peers() == {"n3"}


async def test_the_feature_level_of_a_peer_from_another_cluster_is_ignored(node, start_node):
    await node.create("orders")
    empty = await start_node("n2", leads=False)
    empty.engine.peers = {"n1": peer("n1", node.address)}
    assert (await empty.node._parts.statuses.gather(TIMEOUT_S)).feature_level == 0
