"""Users with passwords and tokens, on the login port and the fast wire, mostly as an attacker tries them."""

from __future__ import annotations

import asyncio
import ssl
import threading
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from quorumlog.client import (
    AsyncClient,
    InvalidRequest,
    PermissionDenied,
    QuorumlogError,
    Tls,
    Unauthenticated,
    UnknownOption,
)
from quorumlog.client.grpc.credentials import login_metadata
from quorumlog.node import sockets
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.node_config import ConfigError
from quorumlog.node.security import logins as logins_module
from quorumlog.node.security.grants import Grants
from quorumlog.node.security.logins import OF_ADDRESS, OF_USER, LoginRateLimiter, Logins
from quorumlog.proto import entry_pb2, service_pb2_grpc
from quorumlog.proto import service_pb2 as pb
from quorumlog.proto.batch import Record, encode_batch
from quorumlog.proto.delays import PREFIX
from quorumlog.proto.login import scram
from quorumlog.proto.login.authorization import basic
from quorumlog.proto.methods import BY_NUMBER, Method
from quorumlog.proto.protocol import CALLER
from quorumlog.proto.wire.frames import Kind
from tests.support.certificates import TestAuthority
from tests.support.local_node import TIMEOUT_S, LocalNode, batch_of, config_for
from tests.support.node.access import EVERYBODY, MATRIX, METHODS, TABLE, tls_settings
from tests.support.node.fetch_stream import PartitionStream, stream_request
from tests.support.node.fixtures import StartNode
from tests.support.raw_wire import RawWire

PASSWORD = "correct horse battery"
PORTS = {"login__listen": "127.0.0.1:0", "wire__listen": "127.0.0.1:0"}
PEER = "ipv4:10.0.0.1:5000"
CODE = grpc.StatusCode


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> TestAuthority:
    return TestAuthority(tmp_path_factory.mktemp("authority"))


@pytest.fixture
async def node(start_node: StartNode, authority: TestAuthority) -> LocalNode:
    return await start_node(tls=authority.client("ops"), **tls_settings(authority, "n1", **PORTS))


@pytest.fixture
async def ops(node: LocalNode, authority: TestAuthority) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(node.address, tls=authority.client("ops")) as client:
        await client.create_topic("orders")
        await client.set_password("alice", PASSWORD)
        yield client


@pytest.fixture
async def alice(ops: AsyncClient, authority: TestAuthority) -> Tls:
    await ops.grant("ops", ["admin", "produce", "consume"])
    await ops.grant("alice", ["produce", "consume"], topics=["orders"], groups=["shared"])
    return Tls(authority.client("ops").ca, user="alice", password=PASSWORD)


@pytest.fixture
def logins(node: LocalNode, ops: AsyncClient) -> Logins:
    """With a clock that stands still."""
    assert node.wire.logins is not None
    node.wire.logins._clock = lambda: 0.0
    return node.wire.logins


def login_address(node: LocalNode) -> str:
    return node.node._parts.statuses.login_address


def channel(node: LocalNode, address: str = "") -> grpc.aio.Channel:
    """Without a certificate."""
    assert node.config.tls is not None
    trust = grpc.ssl_channel_credentials(node.config.tls.authority.read_bytes())
    return grpc.aio.secure_channel(address or login_address(node), trust, [("grpc.enable_http_proxy", 0)])


async def wire(node: LocalNode, user: str = "") -> RawWire:
    """Without a certificate; signed in if there is a user."""
    assert node.config.tls is not None
    context = ssl.create_default_context(cafile=node.config.tls.authority)
    connection = await RawWire.connect(node.wire.address, context, greets=False)
    if user:
        connection.hello(authorization=basic(user, PASSWORD))
        assert (await connection.read()).kind == Kind.HELLO
    return connection


def signed(user: str) -> tuple[tuple[str, str], ...]:
    return (("authorization", basic(user, PASSWORD)),)


async def code_of(opened: grpc.aio.Channel, method: str, metadata: Any = ()) -> grpc.StatusCode:
    """Call with bytes that are no request: a call that is let in changes nothing."""
    return await opened.unary_stream(method)(b"\xff", metadata=metadata, timeout=TIMEOUT_S).code()


async def outcome(logins: Logins, user: str, password: str, peer: str = PEER) -> str:
    try:
        return (await logins.authenticate(basic(user, password), peer)).identity.name
    except Refusal as refusal:
        return f"{refusal.refused.reason}: {refusal.refused.message}"


@pytest.mark.slow
async def test_users_have_the_matrix_of_certificates_on_both_wires(
    start_node: StartNode, authority: TestAuthority, tmp_path: Path
) -> None:
    table = tmp_path / "grants.toml"
    table.write_text(TABLE)
    node = await start_node(**tls_settings(authority, "n1", authorization__grants=str(table), **PORTS))
    async with AsyncClient(node.address, tls=authority.client("admin")) as admin, channel(node) as opened:
        for who in EVERYBODY - {"node"}:
            await admin.set_password(who, PASSWORD)
            fast = await wire(node, who)
            for number, method in BY_NUMBER.items():
                expected = CODE.INVALID_ARGUMENT if who in MATRIX[method] else CODE.PERMISSION_DENIED
                assert await code_of(opened, method, signed(who)) is expected, (who, method)
                kind = Kind.OPEN if METHODS[method].server_streaming else Kind.CALL
                fast.send(kind, number + 1, bytes([number]) + bytes(5) + b"\xff")
                fast.send(Kind.MESSAGE, number + 1, b"\xff")
                while (frame := await fast.read()).kind != Kind.REFUSED:
                    pass
                assert pb.Failure.FromString(frame.payload).code == expected.value[0], (who, method)
            await fast.close()


async def test_a_stranger_may_do_nothing_and_cannot_flood_the_audit_log(
    node: LocalNode, logins: Logins, caplog: pytest.LogCaptureFixture
) -> None:
    async with channel(node) as opened:
        for method in METHODS.keys() - {"/grpc.health.v1.Health/List"}:
            assert await code_of(opened, method, ((CALLER, b"ops"),)) is CODE.UNAUTHENTICATED, method
        unsent = opened.stream_unary(Method.PRODUCE)(timeout=TIMEOUT_S)
        assert await unsent.code() is CODE.UNAUTHENTICATED, "before the node receives a request"
    assert caplog.text.count("login_failed") == OF_USER.burst
    async with channel(node, node.address) as opened:
        assert await code_of(opened, Method.STATUS, signed("alice")) is CODE.UNAVAILABLE, "still mutual TLS"


async def test_a_user_without_grants_may_do_nothing_in_a_cluster_without_any(
    node: LocalNode, ops: AsyncClient
) -> None:
    async with channel(node) as opened:
        for method in set(Method) - {Method.CHECK_ACCESS}:
            assert await code_of(opened, method, signed("alice")) is CODE.PERMISSION_DENIED, method
        as_ops = (*signed("alice"), (CALLER, b"ops"))
        assert await code_of(opened, Method.CHECK_ACCESS, as_ops) is CODE.PERMISSION_DENIED
    assert not (await ops.check_access("admin", client="alice")).allowed


async def test_the_fast_wire_serves_no_one_before_the_welcome(
    node: LocalNode, alice: Tls, monkeypatch: pytest.MonkeyPatch
) -> None:
    for authorization in ("", basic("alice", "wrong")):
        stranger = await wire(node)
        stranger.hello(authorization=authorization)
        assert (await stranger.failure()).reason == "UNAUTHENTICATED"
        assert await stranger.has_ended()
        await stranger.close()
    monkeypatch.setattr(sockets, "UNAUTHENTICATED_MAX", 1)
    monkeypatch.setattr("quorumlog.node.wire.connection._HELLO_S", 3600)
    user, first = await wire(node, "alice"), await wire(node)
    first.send(Kind.PING, 0)
    await first.read()
    second = await wire(node)
    assert await first.has_ended(), "one more stranger ends the oldest"
    second.begin(1, Method.STATUS, pb.StatusRequest())
    assert await second.has_ended()
    user.hello(authorization=basic("ops", "a later hello changes no identity"))
    await user.read()
    user.begin(1, Method.CHECK_ACCESS, pb.CheckAccessRequest())
    assert pb.CheckAccessResponse.FromString((await user.read()).payload).client == "alice"
    for each in (user, first, second):
        await each.close()


async def test_passwords_are_off_unless_configured(
    start_node: StartNode, authority: TestAuthority, tmp_path: Path
) -> None:
    node = await start_node(**tls_settings(authority, "n1", wire__listen="127.0.0.1:0"))
    assert not login_address(node)
    stranger = await wire(node)
    stranger.send(Kind.PING, 0)
    with pytest.raises((OSError, EOFError)):
        await stranger.read()
    await stranger.close()
    with pytest.raises(ConfigError, match="passwords are sent only over TLS"):
        config_for(tmp_path, login__listen="127.0.0.1:0")


async def test_a_token_replaces_the_password(node: LocalNode, ops: AsyncClient, alice: Tls) -> None:
    tls = Tls(alice.ca, token=await ops.issue_token("alice"))
    async with AsyncClient(login_address(node), tls=tls) as client, client.producer() as producer:
        await producer.send("orders", b"one")
        with pytest.raises(PermissionDenied, match="alice may not call DescribeAccess"):
            await client.list_users()
    assert (await node.fetch("orders", 0)).high_watermark == 1
    with pytest.raises(Unauthenticated, match="wrong user, password or token"):
        async with AsyncClient(login_address(node), tls=alice):
            pass
    assert tls.token not in repr(tls)
    assert PASSWORD not in repr(alice)


@pytest.mark.parametrize("change", ["password", "deleted", "created again"])
async def test_a_change_of_a_user_ends_its_streams(
    node: LocalNode, ops: AsyncClient, alice: Tls, change: str
) -> None:
    metadata = login_metadata(alice)
    fast = await wire(node, "alice")
    fast.follow(1, stream_request("orders"))
    assert (await fast.read()).kind == Kind.ACCEPTED
    async with channel(node) as opened:
        log = service_pb2_grpc.LogStub(opened)
        held_back = opened.stream_unary(Method.STATUS)(metadata=metadata, timeout=TIMEOUT_S)
        polling = log.Fetch(pb.FetchRequest(topic="orders", max_wait_ms=20_000), metadata=metadata)
        stream = PartitionStream(log, "orders", metadata=metadata).call
        await stream.initial_metadata()
        if change != "password":
            await ops.delete_user("alice")
        if change != "deleted":
            await ops.set_password("alice", PASSWORD + "!")
        await node.produce(batch_of("orders"))
        await held_back.write(b"")
        for call in (stream, polling, held_back):
            assert await call.code() is CODE.UNAUTHENTICATED
        assert await code_of(opened, Method.STATUS, metadata) is CODE.UNAUTHENTICATED
    assert (await fast.failure()).reason == "UNAUTHENTICATED"
    await fast.close()


async def test_the_leader_judges_a_forwarded_user_itself(
    start_node: StartNode, authority: TestAuthority, node: LocalNode, ops: AsyncClient, alice: Tls
) -> None:
    follower = await start_node("n2", leads=False, **tls_settings(authority, "n2", **PORTS))
    follower.follow(node)
    header, body = encode_batch([Record(bytes(900_000), None, (), 1)])  # more than a stream's first window
    request = pb.ProduceRequest(batches=[pb.TopicBatch(topic="orders", header=header, body=body)] * 2)
    async with channel(follower) as opened:
        log = service_pb2_grpc.LogStub(opened)
        response = await log.Produce(request, metadata=signed("alice"), timeout=TIMEOUT_S)
        assert response.results[1].base_offset == 1
        node.engine.followers.clear()
        await ops.delete_user("alice")
        assert "alice" in follower.raft_group.machine.access.users
        assert await log.Produce(request, metadata=signed("alice")).code() is CODE.UNAUTHENTICATED


@pytest.mark.slow
async def test_an_unknown_user_is_treated_like_a_wrong_password(
    logins: Logins, monkeypatch: pytest.MonkeyPatch
) -> None:
    work, derive = [], scram.derive

    def watched(mechanism: str, password: bytes, salt: bytes, iterations: int) -> entry_pb2.ScramVerifier:
        work.append((mechanism, iterations, threading.current_thread().name))
        return derive(mechanism, password, salt, iterations)

    monkeypatch.setattr(scram, "derive", watched)
    guesses = range(OF_USER.burst + 5)
    known, unknown = [
        await asyncio.gather(*(outcome(logins, name, str(guess)) for guess in guesses))
        for name in ("alice", "bob")
    ]
    assert known == unknown
    assert sum(each.startswith("BUSY") for each in known) == 5
    assert work == [(scram.SHA_256, scram.ITERATIONS_MAX, "login_0")] * 2 * OF_USER.burst
    work.clear()
    calls = [outcome(logins, "alice", PASSWORD, "ipv4:10.0.0.2:1") for _ in range(100)]
    assert set(await asyncio.gather(*calls)) == {"alice"}, "guesses lock no one out elsewhere"
    assert len(work) == 1, "once for a connection"


async def test_beyond_the_limit_a_right_guess_looks_like_a_wrong_one(logins: Logins) -> None:
    signed_in = "ipv4:10.0.0.1:4000"
    for peer in (signed_in, PEER):
        assert await outcome(logins, "alice", PASSWORD, peer) == "alice"
    for guess in range(OF_USER.burst):
        await outcome(logins, "alice", str(guess))
    assert await outcome(logins, "alice", PASSWORD) == await outcome(logins, "alice", "wrong")
    assert await outcome(logins, "alice", PASSWORD, signed_in) == "alice"
    logins._clock = lambda: OF_USER.pause_s
    assert await outcome(logins, "alice", PASSWORD) == "alice"


async def test_checks_that_wait_are_bounded(logins: Logins, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logins_module, "WAITING_MAX", 2)
    found = await asyncio.gather(
        *(outcome(logins, "alice", PASSWORD, f"ipv4:10.0.0.{n}:1") for n in range(3))
    )
    assert [each.partition(":")[0] for each in found] == ["alice", "alice", "BUSY"]


async def test_one_address_cannot_fill_the_queue(logins: Logins, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logins_module, "WAITING_PER_SOURCE_MAX", 2)
    peers = [*(f"ipv4:10.0.0.1:{port}" for port in range(3)), "ipv4:10.0.0.2:1"]
    found = await asyncio.gather(*(outcome(logins, "alice", PASSWORD, peer) for peer in peers))
    assert [each.partition(":")[0] for each in found] == ["alice", "alice", "BUSY", "alice"]
    assert not logins._waiting


@pytest.mark.slow
async def test_a_burst_of_right_passwords_succeeds_with_one_attempt_left(logins: Logins) -> None:
    for guess in range(OF_USER.burst - 1):
        await outcome(logins, "alice", str(guess))
    peers = [f"ipv4:10.0.0.1:{port}" for port in range(OF_ADDRESS.burst + 5)]
    found = await asyncio.gather(*(outcome(logins, "alice", PASSWORD, peer) for peer in peers))
    assert set(found) == {"alice"}
    found = await asyncio.gather(outcome(logins, "alice", "wrong"), outcome(logins, "alice", PASSWORD))
    assert [each.partition(":")[0] for each in found] == ["UNAUTHENTICATED", "BUSY"]
    assert PEER not in logins._by_peer, "refusals must not evict cached logins"


async def test_challenges_collected_in_advance_give_no_more_guesses(
    logins: Logins, monkeypatch: pytest.MonkeyPatch
) -> None:
    checked: list[bytes] = []
    monkeypatch.setattr(scram, "proves", lambda verifier, transcript, proof: checked.append(proof))
    challenges = [logins.challenge("alice", scram.SHA_256) for _ in range(OF_USER.burst + 5)]
    proofs = (logins.check_proof(each, b"", b"guess", PEER) for each in challenges)
    refusals = await asyncio.gather(*proofs, return_exceptions=True)
    assert [each.refused.reason for each in refusals] == ["UNAUTHENTICATED"] * OF_USER.burst + ["BUSY"] * 5
    assert len(checked) == OF_USER.burst
    assert (await outcome(logins, "alice", PASSWORD)).startswith("BUSY"), "one limit for all mechanisms"


async def test_a_node_that_has_just_started_signs_no_one_in(
    node: LocalNode, ops: AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    grants = Grants(None)
    grants.follow(node.raft_group)
    monkeypatch.setattr(node.engine, "leader_id", None)
    assert (await outcome(Logins(grants), "alice", PASSWORD)).startswith("NOT_CAUGHT_UP")


def test_other_names_ports_and_addresses_of_a_machine_give_no_more_guesses(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("quorumlog.node.security.logins.REMEMBERED_MAX", 300)
    attempts = LoginRateLimiter()
    made = [attempts.begin(f"ipv6:%5B2001:db8::{n}%5D:{n}", f"user{n}", 1e6) for n in range(500)]
    assert sum(made) == OF_ADDRESS.burst
    for number in range(300):
        assert attempts.begin(f"ipv6:%5B::ffff:10.0.{number >> 8}.{number & 255}%5D:1", "alice", 1e6)
    assert len(attempts._forgiven_s) == 300


async def test_bad_users_are_refused(node: LocalNode, ops: AsyncClient, alice: Tls) -> None:
    good = scram.derive(scram.SHA_256, b"x", bytes(16))
    users = [
        entry_pb2.User(name="a\nadmin", verifiers=[good]),
        entry_pb2.User(name="a", verifiers=[good] * 2),
    ]
    for field, value in {"iterations": 2**31, "mechanism": "MD5", "salt": b"", "stored_key": b""}.items():
        users.append(entry_pb2.User(name="a", verifiers=[good]))
        setattr(users[-1].verifiers[0], field, value)
    for user in (*users, entry_pb2.User(name="nobody")):
        assert (
            await node.cluster.ChangeAccess(pb.ChangeAccessRequest(set_user=user)).code()
            is CODE.INVALID_ARGUMENT
        )
    with pytest.raises(UnknownOption, match="at least 12 characters"):
        await ops.set_password("bob", "short")
    await ops.grant("alice", ["admin"])
    async with AsyncClient(login_address(node), tls=alice) as client:
        with pytest.raises(InvalidRequest, match="cannot delete its own user"):
            await client.delete_user("alice")
    assert [(user.name, user.mechanisms) for user in await ops.list_users()] == [
        ("alice", tuple(scram.HASHES))
    ]


async def test_a_snapshot_has_the_users_of_its_moment(node: LocalNode, ops: AsyncClient) -> None:
    machine = node.raft_group.machine
    before, capture = dict(machine.access.users), machine.capture()
    await ops.delete_user("alice")
    await ops.set_password("bob", PASSWORD)
    machine.access.load(entry_pb2.StateSnapshot.FromString(capture.to_bytes()))()
    assert machine.access.users == before


async def test_neither_groups_nor_ids_reveal_names(node: LocalNode, ops: AsyncClient, alice: Tls) -> None:
    topic_id = (await node.create("secret")).topic_id
    for name in ("shared", "secret-group"):
        await ops.commit_offsets(name, {("orders", 0): 0, ("secret", 0): 0})
    shared, hidden = (group.group_id for group in node.raft_group.machine.groups)
    async with ops.consumer("secret", group="shared"), channel(node) as opened:
        log, metadata = service_pb2_grpc.LogStub(opened), signed("alice")
        group = await service_pb2_grpc.GroupsStub(opened).DescribeGroup(
            pb.DescribeGroupRequest(group="shared"), metadata=metadata
        )
        assert [each.topic for each in group.partitions] == ["orders"]
        assert "secret" not in str(group)
        producer = await log.OpenProducer(pb.OpenProducerRequest(), metadata=metadata)
        batch = batch_of("orders")
        batch.header.producer_id, batch.header.producer_epoch = producer.producer_id, producer.epoch
        own = {"producer_id": producer.producer_id, "epoch": producer.epoch, "number": 1, "batches": [batch]}
        calls = [log.Fetch(pb.FetchRequest(topic=f"{PREFIX}{hidden}"), metadata=metadata)]
        for group_id in (shared, hidden):
            commit = pb.GroupCommit(
                group_id=group_id, member_id=1, offsets=[pb.GroupOffset(topic_id=topic_id)]
            )
            settle = pb.JobSettle(group_id=group_id, granted_at=1, topic_id=topic_id)
            calls.append(log.Transact(pb.TransactRequest(**own, commit=commit), metadata=metadata))
            calls.append(log.Transact(pb.TransactRequest(**own, settles=[settle]), metadata=metadata))
        for call in calls:
            assert await call.code() is CODE.PERMISSION_DENIED, await call.details()
            assert "secret" not in await call.details()


@pytest.mark.slow
async def test_a_token_expires_also_on_open_connections(node, ops, alice):
    token = Tls(alice.ca, token=await ops.issue_token("alice", expires_after="3s"))
    (user,) = await ops.list_users()
    assert 0 < user.expires_ms - user.changed_ms <= 3_000
    async with (
        AsyncClient(login_address(node), tls=token) as client,
        client.producer(delivery_timeout_ms=1_500) as producer,
    ):
        await producer.send("orders", b"in time")
        await asyncio.sleep(user.expires_ms / 1000 + 0.1 - time.time())
        with pytest.raises(QuorumlogError, match=r"the token of .* has expired"):
            await producer.send("orders", b"late")
        with pytest.raises(Unauthenticated, match=r"the token of .* has expired"):
            await client.list_topics()


async def test_a_new_secret_keeps_the_lifetime_unless_another_is_given(ops):
    async def days():
        (user,) = await ops.list_users()
        return user.expires_ms and round((user.expires_ms - user.changed_ms) / 86_400_000)

    await ops.issue_token("alice", expires_after="30d")
    await ops.issue_token("alice")
    assert await days() == 30
    await ops.set_password("alice", PASSWORD)
    assert await days() == 30
    await ops.issue_token("alice", expires_after="7d")
    assert await days() == 7
    await ops.issue_token("alice", expires_after="never")
    await ops.issue_token("alice")
    assert await days() == 0


async def test_a_new_user_inherits_no_grant_of_a_deleted_namesake(ops, alice):
    await ops.grant("alice", ["admin"], topics=["own"])
    await ops.grant("ali*", ["redact"])
    await ops.delete_user("alice")
    await ops.set_password("alice", PASSWORD)
    assert (await ops.check_access(client="alice")).roles == ("redact",)
    assert [grant.clients for grant in await ops.list_grants()] == ["ops", "ali*"]


async def test_a_grant_for_a_name_without_a_user_stays_until_such_a_user_is_deleted(ops, alice):
    await ops.grant("billing", ["consume"])
    with pytest.raises(InvalidRequest, match="does not exist"):
        await ops.delete_user("billing")
    await ops.issue_token("billing")
    await ops.issue_token("billing")
    assert (await ops.check_access(client="billing")).roles == ("consume",)


async def test_an_administrator_keeps_the_grant_that_it_shares_with_a_user(ops, alice):
    await ops.issue_token("ops")
    with pytest.raises(InvalidRequest, match="ask another administrator"):
        await ops.delete_user("ops")
    assert (await ops.check_access("admin")).allowed
