"""A node serves its sealed files in chunks, and bounds the work that a peer can ask for."""

import pytest

from quorumlog.proto.peer_pb2 import SEGMENT_LOG, SEGMENT_VIEW, FetchSegment
from quorumlog.raft.base.errors import EXIT_BUG
from quorumlog.raft.maintenance import segment_server
from quorumlog.raft.maintenance.fetch_window import FetchWindow
from quorumlog.storage.log import LogOptions
from tests.explore.simulation.history import Violation
from tests.explore.simulation.node import GROUP
from tests.explore.simulation.script import Cluster
from tests.support.raft.leadership import deliver, others, sent_by, settled, up
from tests.support.raft.snapshots import write


class Serving:
    """A leader with a sealed segment, and the chunks that it sends."""

    def __init__(self):
        self.cluster = Cluster(2, seed=1, options=LogOptions(segment_bytes=256 << 10, segment_entries=6))
        self.cluster.start()
        write(self.cluster, 7, 40_000)
        self.node = settled(self.cluster)
        (self.peer,) = others(self.cluster, self.node)
        self.chunks = sent_by(self.cluster, self.node, "segment_chunk")

    def fetch(self, position, file=SEGMENT_LOG):
        deliver(
            self.cluster,
            self.peer,
            self.node,
            fetch_segment=FetchSegment(base=1, file=file, position=position),
        )

    def served(self):
        self.cluster.run(0.5)
        return [(chunk.file, chunk.position) for chunk in self.chunks]


@pytest.fixture
def serving():
    return Serving()


def test_requests_beyond_the_bound_are_dropped(serving, monkeypatch):
    monkeypatch.setattr(segment_server, "REQUESTS_MAX", 2)
    for position in range(5):
        serving.fetch(position)
    assert serving.served() == [(SEGMENT_LOG, position) for position in range(3)]  # one was being read


def test_a_request_for_another_file_replaces_those_that_wait(serving):
    for position in range(3):
        serving.fetch(position)
    serving.fetch(0, SEGMENT_VIEW)
    assert serving.served() == [(SEGMENT_LOG, 0), (SEGMENT_VIEW, 0)]


def test_a_chunk_is_verified_in_steps_and_sent_once(serving, monkeypatch):
    monkeypatch.setattr(segment_server, "STEP_COST", 1)
    serving.fetch(0)
    assert serving.served() == [(SEGMENT_LOG, 0)]
    assert serving.chunks[0].size == serving.node.disk.names[GROUP / "log" / f"{1:020}.log"].size


def test_a_request_of_an_older_session_gets_no_chunk(serving):
    session = serving.cluster.session(serving.node.name, serving.peer.name)
    request = FetchSegment(base=1, file=SEGMENT_LOG)
    up(serving.node).maintenance.segment_server.on_request(serving.peer.name, session - 1, request)
    assert serving.served() == []


def test_only_the_current_peer_s_chunks_widen_the_window():
    window = FetchWindow(chunk_bytes=100, delay_s_max=1.0)
    window.chunks("n1", 0.0)
    window.received("n1", window.sent(0.0), 100, 0.1)
    assert window.chunks("n1", 0.1) == 2
    window.received("n2", window.sent(0.1), 1000, 0.2)
    assert window.chunks("n1", 0.2) == 2


def test_a_bug_in_reading_a_chunk_ends_the_node_and_sends_nothing(serving, monkeypatch):
    monkeypatch.setattr(segment_server.ServedFile, "read", lambda served, position: 1 / 0)
    serving.fetch(0)
    with pytest.raises(Violation):
        serving.served()
    assert (serving.node.exit_code, serving.chunks) == (EXIT_BUG, [])
