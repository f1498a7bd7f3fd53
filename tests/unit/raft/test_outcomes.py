"""Outcomes of proposals: each is reported once, and one that its caller gave up logs no error."""

from __future__ import annotations

import asyncio
import gc
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from quorumlog.node.machine.machine import LogMachine
from quorumlog.raft.base.errors import Busy
from quorumlog.raft.base.proposal import Proposal
from quorumlog.raft.callers import settle
from quorumlog.raft.config import RaftConfig
from quorumlog.raft.consensus import Consensus
from quorumlog.raft.hard_state import HardState
from quorumlog.raft.proposals import Outcome
from quorumlog.raft.read_index import Read
from quorumlog.storage.disk.files import OsFiles
from quorumlog.storage.log import Log, LogIdentity

IDENTITY = LogIdentity(b"sixteen bytes id")
DIRECTORY_ID = b"this directory's"


@pytest.fixture
async def consensus(tmp_path: Path) -> AsyncIterator[Consensus]:
    """A cluster of one, not started: the test is the clock."""
    log = Log.open(tmp_path / "group-0", IDENTITY)
    hard_state = HardState(OsFiles(), tmp_path / "group-0" / "term", DIRECTORY_ID, is_new=True)
    config = RaftConfig("n1", {"n1": "n1:1"}, IDENTITY.cluster_id, DIRECTORY_ID, "", {"client": "n1:2"})
    consensus = Consensus(config, log, LogMachine(log.offset_indexes), hard_state)
    yield consensus
    await consensus.stop()


async def test_a_deadline_and_an_outcome_in_one_turn_of_the_loop(
    consensus: Consensus, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`Future exception was never retrieved`, at ERROR."""
    resolvers: list[Callable[[Outcome], None]] = []
    monkeypatch.setattr(
        consensus.replica.proposer, "propose", lambda _1, _2, resolve: resolvers.append(resolve)
    )
    complaints: list[dict[str, Any]] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: complaints.append(context))
    waiting = consensus.begin(Proposal(b""), 1.0)
    resolvers.pop()(Busy("the write timed out in the leader's queue"))
    del waiting  # the caller's own time was up in the same turn of the loop
    gc.collect()
    assert complaints == []


async def test_an_outcome_that_is_awaited_is_raised(
    consensus: Consensus, monkeypatch: pytest.MonkeyPatch
) -> None:
    resolvers: list[Callable[[Outcome], None]] = []
    monkeypatch.setattr(
        consensus.replica.proposer, "propose", lambda _1, _2, resolve: resolvers.append(resolve)
    )
    waiting = consensus.begin(Proposal(b""), 1.0)
    resolvers.pop()(Busy("too much"))
    with pytest.raises(Busy, match="too much"):
        await waiting


async def test_an_outcome_for_a_caller_that_stopped_waiting_is_dropped():
    future = asyncio.get_running_loop().create_future()
    future.cancel()
    settle(future, 7)
    assert future.cancelled()


def test_only_the_first_outcome_of_a_read_counts():
    outcomes = []
    read = Read(1.0, outcomes.append)
    read.resolve(7)
    read.resolve(8)
    assert outcomes == [7]
