"""Only its own user can read a node's data; for a directory that is open to others, the node only warns."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.support.node.fixtures import StartNode


async def test_a_new_directory_is_private(
    start_node: StartNode, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    node = await start_node()
    await node.create("orders")
    data = node.config.data
    assert data.is_relative_to(tmp_path)
    found = {each.relative_to(data): each.stat().st_mode & 0o777 for each in (data, *data.rglob("*"))}
    assert {mode for path, mode in found.items() if (data / path).is_file()} == {0o600}
    assert {mode for path, mode in found.items() if (data / path).is_dir()} == {0o700}
    assert "other users" not in caplog.text


@pytest.mark.parametrize("is_shut", [False, True])
async def test_a_directory_that_others_may_read_is_warned_of(
    start_node: StartNode, caplog: pytest.LogCaptureFixture, is_shut: bool
) -> None:
    node = await start_node()
    data = node.config.data
    await node.stop()
    os.chmod(data, 0o700 if is_shut else 0o755)
    os.chmod(data / "group-0", 0o755)
    node = await start_node()
    assert ("is readable by other users of this machine" in caplog.text) == (not is_shut)
    assert (f"chmod -R go= {data}" in caplog.text) == (not is_shut)
    await node.create("orders")
