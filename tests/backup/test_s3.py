"""Backups in a real S3-compatible store: SeaweedFS, if it is installed.

micromamba create --prefix var/weed --channel conda-forge seaweedfs
PATH=$PWD/var/weed/bin:$PATH .venv/bin/pytest tests/backup/test_s3.py
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import boto3
import pytest
from botocore.config import Config

import quorumlog
from quorumlog.backup.catalogue import all_backups
from quorumlog.backup.checker import check
from quorumlog.backup.index import BackupError
from quorumlog.backup.pruner import prune
from quorumlog.backup.target import Target, open_target
from quorumlog.local.addresses import free_ports
from tests.backup.test_backup import back_up, content, fill, silent
from tests.support.waiting import eventually

WEED = shutil.which("weed")
SERVERS = ("master", "volume", "filer", "s3")


@pytest.fixture(scope="module")
def bucket(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The address of an empty bucket."""
    if WEED is None:
        pytest.skip("no weed on PATH: see the module")
    directory = tmp_path_factory.mktemp("weed")
    account = {
        "name": "a",
        "credentials": [{"accessKey": "key", "secretKey": "secret"}],
        "actions": ["Admin"],
    }
    (directory / "s3.json").write_text(json.dumps({"identities": [account]}))
    ports = free_ports(2 * len(SERVERS))
    options = [f"-{name}.port={port}" for name, port in zip(SERVERS, ports, strict=False)]
    options += [
        f"-{name}.port.grpc={port}" for name, port in zip(SERVERS, ports[len(SERVERS) :], strict=True)
    ]
    options += ["-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.volumeSizeLimitMB=100", "-volume.max=20"]
    options += ["-master.telemetry=false", "-s3.port.iceberg=0", "-master.peers=none"]
    options += [f"-{name}.localSocket={directory / name}.sock" for name in ("filer", "s3")]
    with (
        (directory / "log").open("wb") as log,
        pytest.MonkeyPatch.context() as environment,
        subprocess.Popen(
            [WEED, "server", f"-dir={directory}", "-s3", f"-s3.config={directory / 's3.json'}", *options],
            stdout=log,
            stderr=log,
        ) as process,
    ):
        for name in [name for name in os.environ if name.startswith("AWS_")]:  # they may name a real store
            environment.delenv(name)
        environment.setenv("AWS_CONFIG_FILE", os.devnull)
        environment.setenv("AWS_SHARED_CREDENTIALS_FILE", os.devnull)
        environment.setenv("no_proxy", "127.0.0.1")
        environment.setenv("AWS_EC2_METADATA_DISABLED", "true")
        environment.setenv("AWS_ACCESS_KEY_ID", "key")
        environment.setenv("AWS_SECRET_ACCESS_KEY", "secret")
        environment.setenv("AWS_DEFAULT_REGION", "us-east-1")
        environment.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{ports[SERVERS.index('s3')]}")
        try:
            eventually(_has_bucket, "the store answers", units=60)
            yield "s3://backups"
        finally:
            process.kill()  # a graceful stop takes most of a minute
            for port in ports:
                for socket in Path("/tmp").glob(f"seaweedfs-*-{port}.sock"):
                    socket.unlink()


def _has_bucket() -> bool:
    with suppress(Exception):
        boto3.client("s3", config=Config(retries={"total_max_attempts": 1})).create_bucket(Bucket="backups")
        return True
    return False


@pytest.fixture
def target(bucket: str) -> Target:
    return open_target(f"{bucket}/orders")


async def test_a_backup_comes_back(bucket: str, target: Target, tmp_path: Path) -> None:
    async with quorumlog.open_async(tmp_path / "log", settings={"log.segment_entries": 20}) as log:
        await fill(log, "orders", 50)
        first = await back_up(log, target)
        await fill(log, "orders", 10)
        second = await back_up(log, target)
        target.write(second.files[1].name, bytes(second.files[1].size - 1))
        third = await back_up(log, target)  # writes that file again
        expected = await content(log)
    assert [each.id for each in all_backups(target)] == [first.id, second.id, third.id]
    for backup in (first, third):
        check(backup, target, silent)
    assert prune(target, keep_last=1).removed == (first.id, second.id)
    assert target.names("files") == sorted(file.name for file in third.files)
    assert target.sizes("files") == {file.name: file.size for file in third.files}
    assert not target.names("locks")
    async with quorumlog.open_async(f"backup:{bucket}/orders") as copy:
        assert await content(copy) == expected


def test_requests_have_no_checksum_that_a_store_may_refuse(target: Target) -> None:
    headers: list[str] = []
    target._client.meta.events.register("before-send", lambda request, **_: headers.extend(request.headers))
    target.write("probe", b"content")
    assert target.read("probe") == b"content"
    assert headers
    assert not [name for name in headers if "checksum" in name.lower() or "trailer" in name.lower()]


def test_a_bucket_that_is_not_there_is_named(bucket: str) -> None:
    with pytest.raises(BackupError, match="nowhere"):
        all_backups(open_target(f"{bucket.replace('backups', 'nowhere')}/orders"))
