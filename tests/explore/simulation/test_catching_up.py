"""A follower behind the log's start keeps its archive files, and fetches only those that it lacks."""

from __future__ import annotations

import itertools

import pytest

from quorumlog.storage.archive.archive import archive_file
from quorumlog.storage.errors import Corrupt
from tests.explore.simulation.run import TOPIC
from tests.support.raft.archives import (
    ARCHIVE,
    TINY,
    Compacted,
    eager_cleaning,  # noqa: F401
    files_of,
)


class Behind(Compacted):
    """The follower is cut off, and behind the log's start. Of two archived topics, one has changed since."""

    def __init__(self):
        super().__init__()
        self._values = (b"busy-%d;" % number for number in itertools.count())
        self.do(self.client.create_topic("busy", cleanup="compact"))
        self._move_on()
        self.kept = self._files(TOPIC)
        self.cluster.isolate(self.follower.name)
        self._move_on()
        assert self._files(TOPIC) == self.kept != set()
        self.lacking = self._files("busy")
        assert self.lacking.isdisjoint(self.follower.consensus.log.archive.local_files)

    def _move_on(self):
        """Write until the leader's log begins after its present end."""
        log = self.leader.consensus.log
        end = log.last_index
        for value in itertools.islice(self._values, 3 * TINY.segment_entries):
            self.cluster.history.sends(value)
            self.do(self._send(value))
        self.cluster.run_until(lambda: log.first_index > end + 1)
        self.cluster.run(5.0)

    async def _send(self, value):
        await self.client._shared_producer.send("busy", value, b"key")

    def _files(self, topic):
        return set(self.leader.machine.archives.topics[self.cluster.history.topics[topic]].files)

    def catch_up(self):
        """Return the files that the follower receives."""
        received = set()

        def note(end, message, attached_bytes):
            if end.name == self.follower.name and message.HasField("segment_chunk") and attached_bytes:
                received.add(message.segment_chunk.base)

        self.cluster.network.on_arrived.append(note)
        self.cluster.heal()
        self.cluster.run_until(self.cluster.converged)
        self.settle()
        assert self.follower.replica.snapshots.installs == 1
        assert files_of(self.follower) == files_of(self.leader)
        return received


@pytest.mark.slow
@pytest.mark.parametrize("restarts", [False, True])
def test_it_fetches_only_the_files_that_it_lacks(restarts):
    play = Behind()
    if restarts:
        play.follower.kill(power_loss=True)
        play.follower.start()
    assert play.catch_up() == play.lacking
    play.end()


@pytest.mark.slow
def test_a_file_that_is_known_to_be_corrupt_is_not_kept():
    play = Behind()
    file = archive_file(min(play.kept))
    play.follower.disk.flip(ARCHIVE / file.name, 100, 1)
    play.follower.consensus.log.report(Corrupt(file.name, 100, None, "a reader has met it"))
    cluster = play.cluster
    cluster.network.intercept = lambda sender, receiver, message: message.HasField("fetch_segment")
    cluster.heal()
    cluster.run_until(cluster.converged)
    cluster.run(1.0)
    assert play.follower.replica.snapshots.installs == 1
    assert f"DAMAGE {file.name}" in play.follower.replica.alarms.raised
    cluster.network.intercept = None
    assert play.catch_up() == play.lacking | {file.base}
    play.end()
