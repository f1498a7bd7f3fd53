"""NodeProcess: its reports of nodes that end, and of nodes that serve."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorumlog.local.addresses import free_addresses
from quorumlog.local.process import NodeEnded, NodeProcess


@pytest.fixture
def node(tmp_path: Path) -> NodeProcess:
    return NodeProcess("n1", tmp_path, free_addresses(1)[0])


def test_a_node_that_ends_by_itself_is_an_error_with_the_end_of_its_log(node: NodeProcess) -> None:
    node.config.write_text("nonsense = 1\n")
    node.start()
    assert node.wait(30) == 2
    with pytest.raises(NodeEnded, match=r"(?s)exited with code 2.*nonsense"):
        node.check()


def test_killing_a_node_is_not_an_error(node: NodeProcess) -> None:
    node.configure({"cluster": "test"})
    node.start()
    node.kill()
    assert node.wait(30) == -9
    node.check()


@pytest.mark.slow
def test_a_node_is_ready_once_the_current_start_serves(node: NodeProcess) -> None:
    assert NodeProcess("n2", node.data, node.addresses).is_running is False
    node.log.write_text('{"node_id": "n1", "client_address": "of an earlier start"}\n')
    node.configure({"cluster": "test"})
    node.start()
    try:
        while (ready := node.ready()) is None:
            node.check()
        assert ready["client_address"] == node.client_address
    finally:
        node.kill()
        node.wait(30)
