"""The same entries give the same state and derived files, byte for byte, as in each release."""

import json
from contextlib import closing

import pytest

from quorumlog.node.machine.group import groups
from tests.compat.golden import replay, unpack, versions_with
from tests.support import commands


@pytest.mark.slow
@pytest.mark.parametrize("version", versions_with("states"))
def test_a_replay_gives_the_states_of_the_release(version, tmp_path, monkeypatch):
    files = sorted(unpack(f"{version}/states", tmp_path).glob("*.json"))
    assert files
    for file in files:
        history = json.loads(file.read_text())
        monkeypatch.setattr(groups, "LEVEL_3_GROUPS", history["level_3_groups"])
        directory = tmp_path / file.stem
        with closing(replay.states(history, commands.machine_on_log, directory)) as states:
            for index, (state, released) in enumerate(zip(states, history["states"], strict=True), start=1):
                assert state == released, f"{file.name}: after entry {index}"
        assert replay.files(history, directory) == history["files"], file.name
