"""LocalConsensus, which stands in for Consensus in tests, has the same interface."""

from __future__ import annotations

import inspect
from pathlib import Path

import pytest

from quorumlog.node.machine.machine import LogMachine
from quorumlog.raft.config import RaftConfig
from quorumlog.raft.consensus import Consensus
from quorumlog.raft.hard_state import HardState
from quorumlog.storage.disk.files import OsFiles
from quorumlog.storage.log import Log, LogIdentity
from tests.support.local_consensus import LocalConsensus

DIRECTORY_ID = b"this directory's"
METHODS = [name for name, member in vars(Consensus).items() if inspect.isfunction(member) and name[0] != "_"]


@pytest.mark.parametrize("name", METHODS)
def test_methods_take_the_same_arguments(name: str) -> None:
    expected, actual = getattr(Consensus, name), getattr(LocalConsensus, name)
    assert inspect.signature(actual) == inspect.signature(expected)
    assert inspect.iscoroutinefunction(actual) == inspect.iscoroutinefunction(expected)


async def test_both_have_the_same_state(tmp_path: Path) -> None:
    names = {name for name, member in vars(Consensus).items() if isinstance(member, property)}
    names -= {"_is_settling", "awaits_disk", "handover_count"}  # it has neither elections nor slow disks
    names |= {"log", "is_awaited", "on_applied", "on_leader_ready", "on_role", "on_voting", "on_alarms"}
    log = Log.open(tmp_path / "group-0", LogIdentity(b"sixteen bytes id"))
    hard_state = HardState(OsFiles(), tmp_path / "group-0" / "term", DIRECTORY_ID, is_new=True)
    config = RaftConfig("n1", {"n1": "n1:1"}, b"sixteen bytes id", DIRECTORY_ID, "", {"client": "n1:2"})
    consensus = Consensus(config, log, LogMachine(log.offset_indexes), hard_state)
    local = LocalConsensus(log, LogMachine(log.offset_indexes))
    assert {name for name in names if not (hasattr(consensus, name) and hasattr(local, name))} == set()
    await consensus.stop()
