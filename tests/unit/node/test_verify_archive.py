"""Online verify checks archive files."""

import pytest

import quorumlog
from quorumlog.backup.restorer import restore
from quorumlog.command import verify
from quorumlog.node.service import per_node
from tests.support.backups import back_up, fill, log, silent, target

__all__ = ["log", "target"]


@pytest.mark.parametrize("fault", ["corrupt", "deleted", "absent at the start"])
async def test_a_bad_file_is_named(log, target, tmp_path, monkeypatch, capsys, fault):
    monkeypatch.setattr(per_node, "_ARRIVAL_S", 0.1)
    for topic in "ab":
        await fill(log, topic, 2)
    backup, data = await back_up(log, target), tmp_path / "restored"
    restore(backup, target, data, "n1", backup.cluster, silent)
    victim = min(data.rglob("*.data"))
    if fault == "absent at the start":
        victim.unlink()
    async with quorumlog.open_async(data, settings={"log.scrub_mb_per_s": 0}) as restored:
        assert (await restored.compare_replicas()).equal == victim.exists()
        if fault == "corrupt":
            with victim.open("r+b") as file:
                file.seek(40)
                file.write(b"rot")
        else:
            victim.unlink(missing_ok=True)
        found = await restored.compare_replicas()
    assert (found.equal, found.archive_files) == (False, {"n1": 2})
    assert list(found.archive_damage["n1"]) == [victim.name]
    verify._show(found)
    assert f"n1: archive file {victim.name}" in capsys.readouterr().err
