"""A client's certificate: bad files raise before any connection, and a renewed one is used in time."""

from __future__ import annotations

import asyncio
import datetime as dt
import shutil
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization

from quorumlog.client import AsyncClient, Tls
from quorumlog.client.base import errors
from tests.support.certificates import EXPIRED, NOT_YET, TestAuthority
from tests.support.local_node import LocalNode, config_for
from tests.support.waiting import UNIT_S


@pytest.fixture
def authority(tmp_path: Path) -> TestAuthority:
    return TestAuthority(tmp_path / "authority")


def settings_of(authority: TestAuthority) -> dict[str, str]:
    """Return what makes a node speak TLS."""
    files = authority.node("n1")
    return {
        "tls__certificate": str(files.certificate),
        "tls__key": str(files.key),
        "tls__authority": str(files.authority),
    }


def encrypted(tls: Tls, directory: Path) -> Tls:
    key = serialization.load_pem_private_key(Path(tls.key).read_bytes(), None)
    secret = serialization.BestAvailableEncryption(b"secret")
    form = serialization.PrivateFormat.PKCS8
    path = directory / "encrypted.pem"
    path.write_bytes(key.private_bytes(serialization.Encoding.PEM, form, secret))
    return Tls(tls.ca, tls.cert, path)


def test_bad_files_are_told_before_anything_is_dialled(authority: TestAuthority, tmp_path: Path) -> None:
    good, other = authority.client("good"), authority.client("other")
    bad = {
        "expired at": authority.client("late", now=EXPIRED),
        "not valid before": authority.client("early", now=NOT_YET),
        "does not match the certificate": Tls(good.ca, good.cert, other.key),
        "is encrypted": encrypted(good, tmp_path),
        "not a valid certificate and key": Tls(good.ca, good.key, good.key),
        "ca: .*not a certificate": Tls(good.key, good.cert, good.key),
    }
    for problem, tls in bad.items():
        with pytest.raises(errors.UnknownOption, match=f"tls: .*{problem}"):
            AsyncClient("localhost:1", tls=tls)
    AsyncClient("localhost:1", tls=good)


async def read_backwards(client: AsyncClient) -> None:
    async with client.consumer("t", reverse=True) as consumer:
        assert (await consumer.getone()).value == b"before"


CALLS: dict[str, Callable[[AsyncClient], Awaitable[Any]]] = {
    "produce": lambda client: client.producer().send("t", b"after"),
    "describe": lambda client: client.describe_topic("t"),
    "create": lambda client: client.create_topic("another"),
    "read backwards": read_backwards,
    "status": lambda client: client.status(),
    "sum": lambda client: client.sum_segments("n1"),
    "several": lambda client: asyncio.gather(*(client.create_topic(name) for name in "abcd")),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS.keys())
async def test_the_first_call_after_the_old_certificate_has_expired(
    call: Callable[[AsyncClient], Awaitable[Any]],
    authority: TestAuthority,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Though the files were looked at a moment before they were replaced."""
    older = dt.datetime.now(dt.UTC) - dt.timedelta(days=10)
    old, new = authority.client("reader", now=older), authority.client("reader", variant="renewed")
    shown = Tls(old.ca, tmp_path / "cert.pem", tmp_path / "key.pem")
    show(old, shown)
    node = await LocalNode.start(config_for(tmp_path / "n1", **settings_of(authority)), tls=old)
    try:
        await node.create("t")
        async with asyncio.timeout(30 * UNIT_S), AsyncClient(node.address, tls=shown) as client:
            async with client.producer() as producer:
                await producer.send("t", b"before")
            monkeypatch.setattr("quorumlog.client.grpc.channels._RECHECK_S", 3600.0)
            show(new, shown)
            later_s = expires_s(old) + 1
            monkeypatch.setattr("quorumlog.node.security.access.time.time", lambda: later_s)
            await call(client)
    finally:
        await node.stop()


async def test_a_running_reader_goes_on_with_a_renewed_certificate(
    authority: TestAuthority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node ends the stream when the old certificate expires, whatever has become of the files."""
    older = dt.datetime.now(dt.UTC) - dt.timedelta(days=10)
    old, new = authority.client("reader", now=older), authority.client("reader", variant="renewed")
    shown = Tls(old.ca, tmp_path / "cert.pem", tmp_path / "key.pem")
    show(old, shown)
    node = await LocalNode.start(config_for(tmp_path / "n1", **settings_of(authority)), tls=old)
    try:
        await node.create("t")
        async with (
            asyncio.timeout(30 * UNIT_S),
            AsyncClient(node.address, tls=shown) as client,
            client.producer() as producer,
            client.consumer("t") as consumer,
        ):
            await producer.send("t", b"before")
            assert (await consumer.getone()).value == b"before"
            show(new, shown)
            later_s = expires_s(old) + 1
            monkeypatch.setattr("quorumlog.node.security.access.time.time", lambda: later_s)
            await producer.send("t", b"after")
            assert (await consumer.getone()).value == b"after"
    finally:
        await node.stop()


def show(tls: Tls, at: Tls) -> None:
    """Put a certificate and its key at the client's paths."""
    for source, target in ((tls.key, at.key), (tls.cert, at.cert)):
        copy = Path(f"{target}.new")
        shutil.copy(source, copy)
        copy.replace(target)


def expires_s(tls: Tls) -> float:
    return x509.load_pem_x509_certificate(Path(tls.cert).read_bytes()).not_valid_after_utc.timestamp()


@pytest.mark.long
@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("wire", [{}, {"wire__listen": "127.0.0.1:0"}], ids=["grpc", "fast"])
async def test_a_running_producer_outlives_its_certificate(authority, tmp_path, wire, is_late):
    new = authority.client("writer", variant="renewed")
    now = dt.datetime.now(dt.UTC)
    old = authority.client("writer", now=now - dt.timedelta(seconds=expires_s(new) - now.timestamp() - 4))
    shown = Tls(old.ca, tmp_path / "cert.pem", tmp_path / "key.pem")
    show(old, shown)
    node = await LocalNode.start(config_for(tmp_path / "n1", **settings_of(authority), **wire), tls=new)
    try:
        await node.create("t")
        async with (
            AsyncClient(node.address, tls=shown) as client,
            client.producer(delivery_timeout_ms=2_000) as producer,
        ):
            await client.status()
            await producer.send("t", b"before")
            if not is_late:
                show(new, shown)
            await asyncio.sleep(expires_s(old) + 0.1 - time.time())
            if is_late:
                with pytest.raises(errors.QuorumlogError):
                    await producer.send("t", b"refused")
                show(new, shown)
            await producer.send("t", b"after")
            async with client.consumer("t", end="latest") as consumer:
                assert [each.value async for each in consumer] == [b"before", b"after"]
    finally:
        await node.stop()
