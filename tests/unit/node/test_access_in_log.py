"""Grants and roles in the log: who has which rights, on every node, and that no one locks himself out."""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from quorumlog.client import AsyncClient, InvalidRequest, PermissionDenied
from quorumlog.client.base.access import Grant, Rights
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.grants import pattern
from quorumlog.node.http.viewers import UNAUTHENTICATED_CALLER, Viewers
from quorumlog.node.logs import audit as audit_module
from quorumlog.node.logs.audit import audit, write_audit_to
from quorumlog.node.security.grants import Grants
from quorumlog.proto.identity import Identity
from tests.support.certificates import TestAuthority
from tests.support.local_node import LocalNode
from tests.support.node.access import tls_settings
from tests.support.node.fixtures import StartNode


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> TestAuthority:
    return TestAuthority(tmp_path_factory.mktemp("authority"))


@pytest.fixture
async def node(start_node: StartNode, authority: TestAuthority) -> LocalNode:
    return await start_node(**tls_settings(authority, "n1"))


@pytest.fixture
async def ops(node: LocalNode, authority: TestAuthority) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(node.address, tls=authority.client("ops")) as client:
        yield client


def certificate_of(authority: TestAuthority, name: str) -> bytes:
    with open(authority.client(name).cert, "rb") as file:
        return x509.load_pem_x509_certificate(file.read()).public_bytes(Encoding.DER)


async def test_with_the_first_grant_the_rest_is_denied(
    node: LocalNode, ops: AsyncClient, authority: TestAuthority
) -> None:
    await ops.create_topic("orders")
    async with AsyncClient(node.address, tls=authority.client("shop-1")) as shop:
        await shop.describe_topic("orders")
        with pytest.raises(InvalidRequest, match="ops would lose the permission to manage access"):
            await ops.grant("shop-*", ["produce"])
        for_ops = await ops.grant("ops", ["admin"])
        with pytest.raises(PermissionDenied):
            await shop.describe_topic("orders")
        for_shops = await ops.grant("shop-*", ["produce"], topics=["ord*"])
        await shop.describe_topic("orders")
        async with shop.producer() as producer:
            await producer.send("orders", b"one")
        with pytest.raises(PermissionDenied):
            await shop.end_offsets("orders")
        grants = await ops.list_grants()
        assert grants == (
            Grant(for_ops, "ops", Rights(("admin",))),
            Grant(for_shops, "shop-*", Rights(("produce",), ("ord*",))),
        )
        await ops.revoke(for_shops)
        with pytest.raises(PermissionDenied):
            await shop.describe_topic("orders")
        with pytest.raises(InvalidRequest, match=r"grant \d+ does not exist"):
            await ops.revoke(for_shops)
        with pytest.raises(PermissionDenied):
            await shop.grant("shop-1", ["admin"])
        with pytest.raises(InvalidRequest, match="removing the last grant"):
            await ops.revoke(for_ops)
        await ops.revoke(for_ops, last=True)  # without any grant it is as in the beginning
        await shop.describe_topic("orders")


async def test_two_administrators_cannot_lock_each_other_out(
    node: LocalNode, ops: AsyncClient, authority: TestAuthority
) -> None:
    first, second = await ops.grant("ops", ["admin"]), await ops.grant("boss", ["admin"])
    async with AsyncClient(node.address, tls=authority.client("boss")) as boss:
        done = await asyncio.gather(ops.revoke(second), boss.revoke(first), return_exceptions=True)
        assert sum(each is None for each in done) == 1
        (left,) = await (ops if done[0] is None else boss).list_grants()
        assert left.clients == ("ops" if done[0] is None else "boss")


async def test_a_node_that_does_not_know_the_log_s_grants_yet_serves_no_one(
    node: LocalNode, ops: AsyncClient, authority: TestAuthority, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a start it may lack those that were made last."""
    await ops.create_topic("orders")
    grants = Grants(None)
    grants.follow(node.node._parts.raft_group)
    monkeypatch.setattr(node.engine, "leader_id", None)
    with pytest.raises(Refusal, match="has not loaded the grants yet"):
        grants.of(Identity("ops"))
    viewers = Viewers("test", grants, tls=True)
    assert viewers.of("GET /metrics", certificate_of(authority, "ops"), "peer") is UNAUTHENTICATED_CALLER
    monkeypatch.undo()
    assert grants.of(Identity("ops")) == ()
    monkeypatch.setattr(node.engine, "leader_id", None)
    assert grants.of(Identity("ops")) == (), "later ones reach it as entries"


def test_patterns_are_compared_in_no_time() -> None:
    stars = pattern(("*".join("aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa") + "*b", "x*y*z", "plain", "*"[:0] + "a*"))
    for name, expected in {"x1y2z": True, "xyz": True, "xzy": False, "plain": True, "plainer": False}.items():
        assert (stars.fullmatch(name) is not None) == expected, name
    assert pattern(("*a" * 32 + "*b",)).fullmatch("a" * 5_000) is None


async def test_no_topics_are_not_all_topics(ops: AsyncClient) -> None:
    with pytest.raises(InvalidRequest, match="topics: expected at least one"):
        await ops.grant("shop", ["produce"], topics=[])


async def test_a_role_changes_for_all_whose_grants_name_it(
    node: LocalNode, ops: AsyncClient, authority: TestAuthority
) -> None:
    await ops.create_topic("orders")
    await ops.grant("ops", ["admin"])
    with pytest.raises(
        InvalidRequest, match="role: expected produce, consume, admin, redact, describe, got 'shop'"
    ):
        await ops.grant("shop-*", ["shop"])
    await ops.set_role("shop", ["produce"], topics=["orders"])
    with pytest.raises(InvalidRequest, match="defines its own topics, groups and producers"):
        await ops.grant("shop-*", ["shop"], topics=["a"])
    grant = await ops.grant("shop-*", ["shop", "redact"])
    async with AsyncClient(node.address, tls=authority.client("shop-1")) as shop:
        with pytest.raises(PermissionDenied):
            await shop.end_offsets("orders")
        await ops.set_role("shop", ["produce", "consume"], topics=["orders"])
        await shop.end_offsets("orders")
        assert (await shop.check_access()).roles == ("produce", "consume", "redact")
    assert await ops.list_roles() == {"shop": Rights(("produce", "consume"), ("orders",))}
    with pytest.raises(InvalidRequest, match=r"still granted to shop-\*"):
        await ops.delete_role("shop")
    await ops.revoke(grant)
    await ops.delete_role("shop")
    with pytest.raises(InvalidRequest, match="role 'shop' does not exist"):
        await ops.delete_role("shop")


async def test_a_check_explains_itself(node: LocalNode, ops: AsyncClient, authority: TestAuthority) -> None:
    before = await ops.check_access("admin")
    assert (before.client, before.allowed) == ("ops", True)
    await ops.grant("ops", ["admin"])
    grant = await ops.grant("billing", ["consume"], topics=["orders"], groups=["b*"])
    found = await ops.check_access("consume", client="billing", topic="orders")
    assert (found.allowed, found.reason) == (True, f"grant {grant}")
    assert (await ops.check_access("consume", client="billing", group="bills")).allowed
    for asked, why in {
        ("produce", "orders"): "no grant gives billing the role produce",
        ("consume", "users"): f"billing has the role consume, but not for topic users: grant {grant}",
        ("consume", ""): "billing has the role consume, but not for the whole cluster",
    }.items():
        found = await ops.check_access(asked[0], client="billing", topic=asked[1])
        assert not found.allowed
        assert found.reason.startswith(why)
    assert (await ops.check_access("admin", client="nobody")).reason == "no grant applies to nobody"
    with pytest.raises(InvalidRequest, match="role: expected"):
        await ops.check_access("root")
    async with AsyncClient(node.address, tls=authority.client("billing")) as billing:
        assert (await billing.check_access()).roles == ("consume",)
        with pytest.raises(PermissionDenied):
            await billing.check_access("admin", client="ops")


async def test_the_table_in_a_file_counts_too(
    start_node: StartNode, authority: TestAuthority, tmp_path: Path
) -> None:
    """It is the way back in."""
    table = tmp_path / "grants.toml"
    table.write_text('[[grant]]\nclients = ["root"]\nroles = ["admin"]\n')
    node = await start_node(**tls_settings(authority, "n1", authorization__grants=str(table)))
    async with AsyncClient(node.address, tls=authority.client("root")) as root:
        await root.grant("shop", ["produce"])
        assert (await root.check_access("admin")).reason == "grants.toml, grant 1"
        assert (await root.check_access("produce", client="shop")).allowed


async def test_a_certificate_without_a_role_or_a_grant_has_no_access(node, ops, authority):
    await ops.create_topic("orders")
    wiki = AsyncClient(node.address, tls=authority.client("wiki", []))  # connect() would need a role
    try:
        assert (await wiki.check_access()).roles == ()
        for call in (wiki.end_offsets, wiki.delete_topic):
            with pytest.raises(PermissionDenied, match=r"certs client NAME --role.*authorization\.grants"):
                await call("orders")
        await ops.grant("ops", ["admin"])
        await ops.grant("wiki", ["consume"])
        assert await wiki.end_offsets("orders") == {0: 0}
    finally:
        await wiki.close()


async def test_a_redaction_leaves_a_tombstone_only_for_a_caller_that_may_produce(node, ops, authority):
    await ops.create_topic("users")
    await ops.append("users", b"secret", b"ada")
    async with AsyncClient(node.address, tls=authority.client("eraser", ["redact"])) as eraser:
        with pytest.raises(PermissionDenied, match="produce"):
            await eraser.redact_key("users", b"ada", tombstone=True)
        assert await eraser.redact_key("users", b"ada") == 1


async def test_without_grants_a_worker_joins_the_queue_of_another_client(node, ops, authority):
    for name in ("pay", "refund", "dead"):
        await ops.create_topic(name)
    await ops.append("refund", b"job")
    async with ops.queue("pay", group="payer", dead_letters="dead"):
        pass
    async with (
        AsyncClient(node.address, tls=authority.client("worker", ["produce", "consume"])) as worker,
        worker.queue("refund", group="payer") as queue,
    ):
        assert (await queue.next_job()).value == b"job"


async def test_a_pattern_that_no_topic_can_match_is_refused(ops):
    await ops.grant("ops", ["admin"])
    for change in (ops.grant, ops.set_role):
        with pytest.raises(InvalidRequest, match=r"topics: expected .* got 'orders/\*'"):
            await change("shop", ["produce"], topics=["orders/*"])


async def test_without_tls_a_grant_is_refused(start_node: StartNode) -> None:
    node = await start_node()
    async with AsyncClient(node.address) as client:
        with pytest.raises(InvalidRequest, match=r"restrict nobody.*tls\.certificate"):
            await client.grant("ops", ["admin"])
        assert await client.list_grants() == ()
        found = await client.check_access("admin", client="anyone")
        assert found.allowed
        assert "TLS is off" in found.reason
        assert (await client.check_access()).client == ""


def test_audited_events_are_lines_of_json(tmp_path: Path) -> None:
    logger = logging.getLogger(audit_module.NAME)
    before, level = list(logger.handlers), logger.level
    write_audit_to(tmp_path / "audit.log")
    try:
        audit("denied", is_denied=True, caller="shop", why='"no"', via="", offsets=[1, 2])
        audit("called", caller="ops")
    finally:
        for handler in set(logger.handlers) - set(before):
            logger.removeHandler(handler)
            handler.close()
        logger.setLevel(level)
    first, second = map(json.loads, (tmp_path / "audit.log").read_text().splitlines())
    assert first.pop("time").endswith("Z")
    assert first == {"event": "denied", "caller": "shop", "why": '"no"', "offsets": [1, 2]}
    assert (second["event"], second["caller"]) == ("called", "ops")
