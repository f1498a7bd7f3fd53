"""A node that lost a part of its directory does not help to lose acknowledged records."""

from __future__ import annotations

import pytest

from quorumlog.raft.base.errors import EXIT_DAMAGED
from tests.explore.simulation.history import Violation
from tests.explore.simulation.node import LOSSES, SPARED, Node
from tests.explore.simulation.operations import Operator
from tests.support.raft.play import Play


class Witness(Play):
    """The leader and one witness have the acknowledged records; the third node was away."""

    def __init__(self, count: int = 30) -> None:
        super().__init__(seed=11)
        self.send(3)
        self.witness, self.behind = self.others(self.leader)
        self.cluster.run_until(self.cluster.converged)
        self.cluster.isolate(self.behind.name)
        self.send(count)

    def meet_without_the_leader(self) -> None:
        """The other two see each other: together they may lack acknowledged records."""
        self.cluster.heal()
        self.cluster.isolate(self.leader.name)
        self.cluster.run(10.0)

    def replace(self, node: Node) -> None:
        """Remove the node, empty its disk, add it again."""
        self.cluster.heal()
        operator = Operator(self.cluster)
        assert operator.begin(operator.replace(node))
        self.cluster.run_until(lambda: not operator.is_busy, 60.0)


@pytest.mark.slow
@pytest.mark.parametrize("lost", sorted(LOSSES.keys() - SPARED))
def test_a_witness_that_lost_files_does_not_take_part(lost: str) -> None:
    """Cases (a), (b) and (c): it says so, until it was removed and added; nothing is lost with it."""
    play = Witness()
    play.witness.lose_files(lost)
    for _ in range(2):
        assert not play.witness.start()
        assert play.witness.exit_code == EXIT_DAMAGED
    play.meet_without_the_leader()
    assert play.cluster.leader in (None, play.leader)
    play.replace(play.witness)
    play.end()


@pytest.mark.slow
def test_a_backup_in_the_place_of_a_witness_is_noticed_without_the_peers_that_know() -> None:
    """It sees that its files are copies; the leader, which knows its old log, is away from the beginning."""
    play = Witness(0)
    image = play.witness.disk.copy()
    play.send(30)
    play.cluster.isolate(play.leader.name)
    play.witness.put_back(image.copied_files())
    for _ in range(2):
        assert not play.witness.start()
        assert play.witness.exit_code == EXIT_DAMAGED
    play.meet_without_the_leader()
    assert play.cluster.leader in (None, play.leader)
    play.replace(play.witness)
    play.end()


@pytest.mark.slow
def test_an_old_image_in_the_place_of_a_witness_is_noticed_by_those_who_know() -> None:
    """Its files have their inodes: the leader tells it that it has forgotten, once and for all."""
    play = Witness(0)
    image = play.witness.disk.copy()
    play.send(30)
    play.witness.put_back(image)
    assert play.witness.start()
    play.cluster.run_until(lambda: not play.witness.running, 5.0)
    play.meet_without_the_leader()
    assert not play.witness.running or not play.witness.start()
    assert play.cluster.leader in (None, play.leader)
    play.replace(play.witness)
    play.end()


def test_what_nothing_notices_an_old_image_while_those_who_know_are_away() -> None:
    """The limit, as docs/reference/guarantees.md states it: acknowledged records can be lost then."""
    play = Witness(0)
    image = play.witness.disk.copy()
    play.send(30)
    play.cluster.isolate(play.leader.name)
    play.witness.put_back(image)
    assert play.witness.start()
    play.cluster.heal()
    play.cluster.isolate(play.leader.name)
    with pytest.raises(Violation, match="lacks the committed entry"):
        play.cluster.run(10.0)
