"""Permissions: every method of every service, by role; forwarding; a denied call has no effect."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from quorumlog.client import AsyncClient, InvalidRequest, PermissionDenied, UnknownTopic
from quorumlog.client.connection.tls import Tls
from quorumlog.client.grpc.credentials import credentials
from quorumlog.node.grpc.auth import AuthInterceptor
from quorumlog.node.peers.forwarding import CALLER
from quorumlog.node.security import grants as grants_module
from quorumlog.node.security.access import KAFKA_LEAVE_GROUP, KAFKA_OFFSET_COMMIT, PERMISSIONS
from quorumlog.node.security.grants import Grants
from quorumlog.proto import service_pb2, service_pb2_grpc
from quorumlog.proto.methods import Scope
from quorumlog.proto.pipeline import PIPELINE
from tests.support.certificates import TestAuthority
from tests.support.local_node import TIMEOUT_S, LocalNode, batch_of
from tests.support.node.access import (
    EVERYBODY,
    MATRIX,
    METHODS,
    TABLE,
    TOPICS,
    Shop,
    authority,
    guarded,
    shown_by,
)
from tests.support.node.fetch_stream import PartitionFailed, PartitionStream
from tests.support.waiting import until

__all__ = ["authority", "guarded"]


@pytest.fixture
def table(tmp_path: Path) -> Path:
    file = tmp_path / "grants.toml"
    file.write_text(TABLE)
    return file


class EveryMethod:
    """A server with all methods there are, also those that no service has yet; each only says that it ran."""

    def __init__(self, authority: TestAuthority, grants: Grants, members: set[str]) -> None:
        self.ran: list[str] = []
        self.interceptor = AuthInterceptor("test", grants, members.__contains__)
        self._server = grpc.aio.server(interceptors=[self.interceptor], options=[("grpc.so_reuseport", 0)])
        self._server.add_generic_rpc_handlers([self])
        credentials = authority.certificates("n1").server_credentials()
        self.address = f"127.0.0.1:{self._server.add_secure_port('127.0.0.1:0', credentials)}"
        self._channels: dict[str, grpc.aio.Channel] = {}

    async def start(self) -> None:
        await self._server.start()

    async def stop(self) -> None:
        for channel in self._channels.values():
            await channel.close()
        await self._server.stop(None)

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler[Any, Any] | None:
        method = METHODS.get(details.method)
        if method is None:
            return None

        async def once(_: object, __: object) -> bytes:
            self.ran.append(details.method)
            return b""

        async def generator(_: object, __: object) -> AsyncIterator[bytes]:
            self.ran.append(details.method)
            yield b""

        if method.client_streaming:
            return grpc.stream_stream_rpc_method_handler(generator)
        if method.server_streaming:
            return grpc.unary_stream_rpc_method_handler(generator)
        return grpc.unary_unary_rpc_method_handler(once)

    async def call(
        self, tls: Tls, method: str, metadata: tuple[tuple[str, bytes], ...] = ()
    ) -> grpc.StatusCode:
        """Call as this client; return how it ended."""
        key = f"{tls.cert}"
        if key not in self._channels:
            self._channels[key] = grpc.aio.secure_channel(self.address, credentials(tls))
        channel = self._channels[key]
        known = METHODS.get(method)
        try:
            if known is not None and known.client_streaming:
                stream = channel.stream_stream(method)(timeout=TIMEOUT_S, metadata=metadata)
                await stream.done_writing()
                await stream.read()
                return await stream.code()
            if known is not None and known.server_streaming:
                answers = channel.unary_stream(method)(b"", timeout=TIMEOUT_S, metadata=metadata)
                await answers.read()
                return await answers.code()
            await channel.unary_unary(method)(b"", timeout=TIMEOUT_S, metadata=metadata)
        except grpc.aio.AioRpcError as error:
            return error.code()
        return grpc.StatusCode.OK


@pytest.fixture
async def everything(authority: TestAuthority, table: Path) -> AsyncIterator[EveryMethod]:
    server = EveryMethod(authority, Grants(table), {"n1", "n2"})
    await server.start()
    yield server
    await server.stop()


def test_every_method_has_a_permission_and_a_line_in_the_matrix() -> None:
    """A method that is added needs both."""
    newer = {"/grpc.health.v1.Health/List"}  # some versions of the library have it
    paths = {name for name in PERMISSIONS if name.startswith("GET ")}  # see test_http_access.py
    paths |= {KAFKA_LEAVE_GROUP, KAFKA_OFFSET_COMMIT}  # see tests/cluster/kafka/test_permissions.py
    paths.add(PIPELINE)  # see test_pipeline.py
    assert set(METHODS) | newer == set(PERMISSIONS) - paths == set(MATRIX)


@pytest.mark.parametrize("who", sorted(EVERYBODY))
async def test_each_role_may_call_what_the_matrix_says(
    everything: EveryMethod, authority: TestAuthority, who: str, caplog: pytest.LogCaptureFixture
) -> None:
    """And nothing else runs; a denial is a line in the audit log, and so is a change."""
    caplog.set_level("INFO", "quorumlog.audit")
    for method in METHODS:
        allowed = MATRIX[method]
        everything.ran.clear()
        caplog.clear()
        code = await everything.call(shown_by(authority, who), method)
        expected = grpc.StatusCode.OK if who in allowed else grpc.StatusCode.PERMISSION_DENIED
        assert code is expected, (who, method)
        assert everything.ran == ([method] if who in allowed else [])
        audited = [record for record in caplog.records if record.name == "quorumlog.audit"]
        assert len(audited) == (who not in allowed or PERMISSIONS[method].is_audited)
        for record in audited:
            assert method in record.getMessage()
            assert ("node n1" if who == "node" else who) in record.getMessage()


async def test_a_method_without_a_permission_is_denied_and_one_that_is_not_there_unimplemented(
    everything: EveryMethod, authority: TestAuthority, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Forgetting the table closes a method, it does not open it."""
    monkeypatch.delitem(PERMISSIONS, "/quorumlog.v1.Cluster/AddMember")
    admin = authority.client("admin")
    code = await everything.call(admin, "/quorumlog.v1.Cluster/AddMember")
    assert code is grpc.StatusCode.PERMISSION_DENIED
    assert await everything.call(admin, "/no/such") is grpc.StatusCode.UNIMPLEMENTED
    assert "/no/such" not in everything.interceptor._wrapped


async def test_only_a_member_speaks_for_others(everything: EveryMethod, authority: TestAuthority) -> None:
    """The leader checks the permissions of the forwarded client."""
    produce = "/quorumlog.v1.Log/Produce"
    node, stranger = shown_by(authority, "node"), authority.client("stranger")
    assert await everything.call(node, produce, ((CALLER, b"producer"),)) is grpc.StatusCode.OK
    for caller in (b"consumer", b"stranger", b"node n1"):
        code = await everything.call(node, produce, ((CALLER, caller),))
        assert code is grpc.StatusCode.PERMISSION_DENIED, caller
    for caller in (b"\xff", b"x" * 5000):
        code = await everything.call(node, produce, ((CALLER, caller),))
        assert code is grpc.StatusCode.INVALID_ARGUMENT, caller[:9]
    for client in (stranger, authority.client("producer")):
        code = await everything.call(client, produce, ((CALLER, b"producer"),))
        assert code is grpc.StatusCode.PERMISSION_DENIED
    removed = authority.node("n9")  # its certificate is good, but it takes part no longer
    tls = Tls(removed.authority, removed.certificate, removed.key)
    code = await everything.call(tls, produce, ((CALLER, b"producer"),))
    assert code is grpc.StatusCode.PERMISSION_DENIED
    assert everything.ran == [produce]


async def test_a_certificate_without_an_identity_is_unauthenticated(
    everything: EveryMethod, authority: TestAuthority, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(everything.interceptor._certificate_parser, "_cluster", "another")
    for method in ("/quorumlog.v1.Cluster/Status", "/grpc.health.v1.Health/Check"):
        code = await everything.call(authority.client("admin"), method)
        assert code is grpc.StatusCode.UNAUTHENTICATED
    assert not everything.ran


async def test_a_certificate_that_expires_while_connected_ends_with_its_validity(
    everything: EveryMethod, authority: TestAuthority, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TLS itself looks only once."""
    admin, status = authority.client("admin"), "/quorumlog.v1.Cluster/Status"
    assert await everything.call(admin, status) is grpc.StatusCode.OK
    now_s = time.time()
    monkeypatch.setattr("quorumlog.node.security.access.time.time", lambda: now_s + 366 * 86400)
    assert await everything.call(admin, status) is grpc.StatusCode.UNAUTHENTICATED


async def test_without_grants_a_certificate_has_only_the_roles_that_it_names(
    authority: TestAuthority,
) -> None:
    server = EveryMethod(authority, Grants(None), {"n1"})
    await server.start()
    try:
        reader = authority.client("reader", ["consume"])
        fetch, produce = "/quorumlog.v1.Log/Fetch", "/quorumlog.v1.Log/Produce"
        assert await server.call(reader, fetch) is grpc.StatusCode.OK
        assert await server.call(reader, produce) is grpc.StatusCode.PERMISSION_DENIED
        node = shown_by(authority, "node")
        forwarded = ((CALLER, b"reader\nconsume"),)
        assert await server.call(node, produce, forwarded) is grpc.StatusCode.PERMISSION_DENIED
        assert await server.call(node, fetch, forwarded) is grpc.StatusCode.OK
        for method in METHODS:
            assert await server.call(authority.client("anybody"), method) is grpc.StatusCode.OK
            code = await server.call(authority.client("nobody", []), method)
            assert (code is grpc.StatusCode.OK) == ("stranger" in MATRIX[method]), method
        code = await server.call(node, produce, ((CALLER, b"nobody"),))
        assert code is grpc.StatusCode.PERMISSION_DENIED
    finally:
        await server.stop()


# Real nodes.


@pytest.mark.slow
@pytest.mark.parametrize("place", [0, 1])
async def test_grants_end_at_their_topics_wherever_the_call_arrives(
    guarded: tuple[LocalNode, LocalNode], authority: TestAuthority, place: int
) -> None:
    """Every method that names a topic, at the leader and forwarded by a follower."""
    shop = Shop(guarded[place], authority)
    before = guarded[0].engine.applied_index
    all_of_them = {
        name.rpartition("/")[2]
        for name, permission in PERMISSIONS.items()
        if permission.scope is Scope.TOPIC and "Stream" not in name and not name.startswith("GET ")
    } | {"FetchStream"}
    assert await shop.denied_on("secret") == all_of_them
    assert await shop.denied_on("no-such-topic") == all_of_them, "a denial does not reveal which topics exist"
    assert await shop.denied_on("../secret") == all_of_them
    opened = 3  # producers, which no topic is needed for
    assert guarded[0].engine.applied_index == before + opened, "a denied call writes nothing"
    allowed = {"Produce", "Transact", "DescribeTopic", "MeasureTopic"}
    assert await shop.denied_on("orders") == all_of_them - allowed
    assert await shop.denied_on("own-a") == set()


async def test_a_read_of_many_topics_needs_a_grant_for_each(
    guarded: tuple[LocalNode, LocalNode], authority: TestAuthority
) -> None:
    log = Shop(guarded[0], authority).log
    bounds = service_pb2.ListOffsetsRequest(topic="own-a", bounds_of=["own-a", "secret"])
    ends = service_pb2.FetchStreamRequest(ends_of="secret")
    for call in (
        log.ListOffsets(bounds, timeout=TIMEOUT_S),
        log.FetchStream([ends], timeout=TIMEOUT_S).read(),
    ):
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await call
        assert caught.value.code() is grpc.StatusCode.PERMISSION_DENIED
    added = [{"topic": each, "partitions": [0], "offsets": [0]} for each in ("secret", "absent", "own-a")]
    request = service_pb2.FetchStreamRequest(number=1, add=added, credit_bytes=1 << 20)
    stream = log.FetchStream([request], timeout=TIMEOUT_S)
    response = await stream.read()
    stream.cancel()
    reasons = {each.topic: each.failure.reason for each in response.failures}
    assert reasons == dict.fromkeys(("secret", "absent"), "PERMISSION_DENIED")
    assert [*response.runs.topics, *(each.topic for each in response.fetches)] == ["own-a"]


async def test_grants_end_at_their_groups(
    guarded: tuple[LocalNode, LocalNode], authority: TestAuthority
) -> None:
    shop, pb = Shop(guarded[0], authority), service_pb2
    async with AsyncClient(guarded[0].address, tls=authority.client("admin")) as admin:
        await admin.commit_offsets("secret", {("own-a", 0): 1})
    offsets = [pb.GroupOffset(topic="own-a")]
    for call in (
        shop.join("own-a", "secret"),
        shop.groups.CommitOffsets(pb.CommitOffsetsRequest(group="secret", offsets=offsets)),
        shop.groups.SeekGroup(pb.SeekGroupRequest(group="secret", offsets=offsets)),
        shop.groups.ConfigureGroup(pb.ConfigureGroupRequest(group="secret")),
        shop.groups.DeleteGroup(pb.DeleteGroupRequest(group="secret")),
        shop.groups.DescribeGroup(pb.DescribeGroupRequest(group="secret")),
    ):
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await call
        assert caught.value.code() is grpc.StatusCode.PERMISSION_DENIED
    await shop.join("own-a")
    listed = await shop.groups.ListGroups(pb.ListGroupsRequest(), timeout=TIMEOUT_S)
    assert [group.name for group in listed.groups] == ["shop-1"]


async def test_grants_end_at_their_producers(
    guarded: tuple[LocalNode, LocalNode], authority: TestAuthority
) -> None:
    """A name belongs to whoever opened it first, or whose grant names it."""
    async with (
        AsyncClient(guarded[0].address, tls=authority.client("admin")) as admin,
        AsyncClient(guarded[1].address, tls=authority.client("shop")) as shop,
    ):
        async with admin.outbox("shop-1"):
            pass
        for name in ("shop-1", "shop-2"):
            async with shop.outbox(name):
                pass
        with pytest.raises(PermissionDenied, match=r"'relay': none of the client's grants .* `producers`"):
            async with shop.outbox("relay"):
                pass
        with pytest.raises(PermissionDenied, match="belongs to another identity"):
            async with admin.outbox("shop-2"):
                pass


async def test_quotas_limit_groups_and_their_members(
    guarded: tuple[LocalNode, LocalNode], authority: TestAuthority
) -> None:
    async with (
        AsyncClient(guarded[0].address, tls=authority.client("admin")) as admin,
        AsyncClient(guarded[1].address, tls=authority.client("shop")) as shop,
    ):
        await admin.set_quota("sh*", max_groups=2, max_members=1)
        (quota,) = await admin.list_quotas()
        assert (quota.max_groups, quota.max_members, quota.requests_per_s) == (2, 1, 0)
        async with shop.consumer("own-a", group="shop-1"):
            with pytest.raises(InvalidRequest, match="has 1 consumers in groups, the maximum that the quota"):
                await shop.consumer("own-a", group="shop-1").start()
        async with shop.consumer("own-a", group="shop-2"):
            pass
        with pytest.raises(
            InvalidRequest, match="shop has 2 consumer groups, the maximum that the quota for sh"
        ):
            await shop.consumer("own-a", group="shop-3").start()
        await admin.consumer("own-a", group="another").start()


async def test_a_list_shows_only_the_granted_topics(
    guarded: tuple[LocalNode, LocalNode], authority: TestAuthority
) -> None:
    shop = Shop(guarded[0], authority)
    listed = await shop.topics.ListTopics(service_pb2.ListTopicsRequest(), timeout=TIMEOUT_S)
    assert [topic.name for topic in listed.topics] == ["orders", "own-a"]


@pytest.mark.parametrize(("who", "said"), [("admin", "; did you mean secret?"), ("shop", "")])
async def test_a_client_names_similar_topics_only_to_those_who_may_see_them(
    guarded: tuple[LocalNode, LocalNode], authority: TestAuthority, who: str, said: str
) -> None:
    async with AsyncClient(guarded[0].address, tls=authority.client(who)) as client:
        with pytest.raises(UnknownTopic) as unknown:
            await client.describe_topic("own-secret")
    assert str(unknown.value) == f"topic own-secret does not exist{said}"


async def test_a_grant_for_some_topics_is_none_for_the_cluster(
    guarded: tuple[LocalNode, LocalNode], authority: TestAuthority
) -> None:
    request = service_pb2.SetSettingRequest(key="log.sync", value="os")
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await Shop(guarded[0], authority).cluster.SetSetting(request, timeout=TIMEOUT_S)
    assert caught.value.code() is grpc.StatusCode.PERMISSION_DENIED


@pytest.mark.parametrize("place", [0, 1])
async def test_on_a_stream_each_batch_is_judged_for_itself(
    guarded: tuple[LocalNode, LocalNode], authority: TestAuthority, place: int
) -> None:
    stream = Shop(guarded[place], authority).log.ProduceStream(timeout=TIMEOUT_S)
    request = service_pb2.ProduceRequest(batches=[batch_of("orders"), batch_of("secret")])
    await stream.write(request)
    done, denied = (await stream.read()).results
    assert (done.base_offset, done.failure.reason) == (1, "")
    assert denied.failure.reason == "PERMISSION_DENIED"
    await stream.done_writing()
    assert (await guarded[0].fetch("secret", 0)).high_watermark == 1


async def test_a_role_that_is_taken_away_ends_the_streams_it_opened(
    guarded: tuple[LocalNode, LocalNode],
    authority: TestAuthority,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Revoked."""
    monkeypatch.setattr(grants_module, "_RECHECK_S", 0.0)
    leader, _ = guarded
    shop = Shop(leader, authority)
    consumer = PartitionStream(shop.log, "own-a")
    assert len((await consumer.read()).batches) == 1
    producer = shop.log.ProduceStream(timeout=TIMEOUT_S)
    await producer.write(service_pb2.ProduceRequest(batches=[batch_of("orders")]))
    assert not (await producer.read()).results[0].failure.reason
    file = tmp_path / "grants.toml"
    (tmp_path / "new.toml").write_text(TOPICS.replace('"shop"', '"another-shop"'))
    (tmp_path / "new.toml").replace(file)
    await producer.write(service_pb2.ProduceRequest(batches=[batch_of("orders")]))
    assert (await producer.read()).results[0].failure.reason == "PERMISSION_DENIED"
    await leader.produce(batch_of("own-a"))
    with pytest.raises(PartitionFailed, match="PERMISSION_DENIED"):
        await consumer.read()
    file.write_text("[[grant]]\nnonsense = 1\n")
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await shop.log.Fetch(service_pb2.FetchRequest(topic="own-a"), timeout=TIMEOUT_S)
    assert caught.value.code() is grpc.StatusCode.PERMISSION_DENIED, "a broken table opens nothing"
    producer.cancel()


async def test_of_two_who_follow_a_topic_only_the_one_who_still_may_gets_what_comes(
    guarded: tuple[LocalNode, LocalNode],
    authority: TestAuthority,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A reader gets a response made for another one only after a check of its own grant."""
    monkeypatch.setattr(grants_module, "_RECHECK_S", 0.0)
    leader, _ = guarded
    table = TOPICS + '[[grant]]\nclients = ["warehouse"]\nroles = ["consume"]\n'
    write_table(tmp_path, table)
    warehouse = service_pb2_grpc.LogStub(leader.channel_as(authority.client("warehouse")))
    streams = [PartitionStream(log, "own-a") for log in (warehouse, Shop(leader, authority).log, warehouse)]
    for stream in streams:
        assert len((await stream.read()).batches) == 1
    write_table(tmp_path, table.replace('"shop"', '"another-shop"'))
    result = await leader.produce(batch_of("own-a"))
    with pytest.raises(PartitionFailed, match="PERMISSION_DENIED"):
        await streams[1].read()
    for stream in (streams[0], streams[2]):
        (batch,) = (await stream.read()).batches
        assert batch.base_offset == result.base_offset
        stream.cancel()


def write_table(directory: Path, text: str) -> None:
    """Replace the table of grants, at once."""
    new = directory / "new.toml"
    new.write_text(text)
    new.replace(directory / "grants.toml")


async def test_nodes_ask_each_other_for_their_status_over_tls(guarded: tuple[LocalNode, LocalNode]) -> None:
    leader, follower = guarded
    assert await leader.health_of("leader") == "SERVING"
    await until(lambda: follower.engine.applied_index == leader.engine.applied_index, pause_s=0)
    channel = await follower.node._parts.channels.to(leader.address, TIMEOUT_S)
    request = service_pb2.StatusRequest(local=True)
    answer = await channel.unary_unary("/quorumlog.v1.Cluster/Status")(
        request.SerializeToString(), timeout=TIMEOUT_S
    )
    assert service_pb2.StatusResponse.FromString(answer).nodes[0].node_id == "n1"


async def test_channels_between_nodes_are_renewed_with_the_certificate(
    guarded: tuple[LocalNode, LocalNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Calls under way go on over the old one."""
    channels = guarded[1].node._parts.channels
    address = guarded[0].address
    old = await channels.to(address, TIMEOUT_S)
    assert await channels.to(address, TIMEOUT_S) is old
    stream = old.stream_stream("/quorumlog.v1.Log/ProduceStream")(metadata=((CALLER, b"shop"),))
    request = service_pb2.ProduceRequest(batches=[batch_of("orders")])
    await stream.write(request.SerializeToString())
    assert await stream.read()
    generation, credentials = channels._credentials()  # type: ignore[misc]
    monkeypatch.setattr(channels, "_credentials", lambda: (generation + 1, credentials))
    assert await channels.to(address, TIMEOUT_S) is not old
    await stream.write(request.SerializeToString())
    assert await stream.read()
    await asyncio.sleep(0)
    stream.cancel()
