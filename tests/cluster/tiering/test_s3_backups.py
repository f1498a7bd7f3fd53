"""Backups in a real S3-compatible store: SeaweedFS, if it is installed.

micromamba create --prefix var/weed --channel conda-forge seaweedfs
PATH=$PWD/var/weed/bin:$PATH .venv/bin/pytest tests/cluster/tiering/test_s3_backups.py
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

import quorumlog
from quorumlog.backup.catalogue import all_backups
from quorumlog.backup.checker import check
from quorumlog.backup.index import BackupError
from quorumlog.backup.pruner import prune
from quorumlog.backup.target import Target, open_target
from tests.support.backups import back_up, content, fill, silent
from tests.support.object_store import Seaweed


@pytest.fixture(scope="module")
def bucket(seaweed: Seaweed) -> Iterator[str]:
    """The address of an empty bucket."""
    with seaweed.in_environment():
        yield f"s3://{seaweed.new_bucket()}"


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
        all_backups(open_target(f"{bucket}-nowhere/orders"))
