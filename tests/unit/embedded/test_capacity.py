"""A node reports tables that fill up."""

import asyncio

import pytest

import quorumlog
from quorumlog.client import QuorumlogError
from quorumlog.node.machine.group import groups


@pytest.mark.long
async def test_a_full_table_raises_the_alarm_and_logs_one_refusal(tmp_path, monkeypatch, caplog):
    async def logged(text):
        async with asyncio.timeout(30):
            while text not in caplog.text:  # noqa: ASYNC110
                await asyncio.sleep(0.05)

    monkeypatch.setattr(groups, "MAX_GROUPS", 1)
    async with quorumlog.open_async(tmp_path / "log") as log:
        await log.create_topic("orders")
        await log.commit_offsets("first", {("orders", 0): 0})
        for name in ("second", "third"):
            with pytest.raises(QuorumlogError, match="the limit of 1"):
                await log.commit_offsets(name, {("orders", 0): 0})
        await logged("TABLE_NEARLY_FULL groups: 1 of 1 used")
        assert caplog.text.count("limit on groups is reached") == 1
        await log.delete_group("first")
        await logged("TABLE_NEARLY_FULL groups cleared")
