"""Finds out whether the followers reach each other much faster than the leader reaches them.

The leader notes which of its heartbeats a majority has not answered by the next one. If many are late, it
asks each follower to time an echo to the other voters, with as many bytes as the leader had in flight. So
both measurements leave out the disks and carry the same load, and equal links give equal times.
"""

from __future__ import annotations

import math
from collections import deque
from typing import Final

from quorumlog.proto.peer_pb2 import CheckLinks, CheckLinksReply, Echo, PeerMessage
from quorumlog.raft import quorum
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.leader import Leader

HEARTBEATS: Final = 15  # the window
LATE_COUNT: Final = 6  # of those, to start a comparison
PUNCTUAL: Final = 1.25  # heartbeat intervals: after a longer gap, the leader's own loop may be the cause
SLOW_FACTOR: Final = 4  # the leader sends to one more peer than a follower, which can cost a factor of two
ECHO_BYTES_MAX: Final = 256 << 10  # the time for more is extrapolated
PAUSE_S_MIN: Final = 5.0  # between comparisons; it grows while they find nothing
PAUSE_S_MAX: Final = 600.0


class LinkComparison:
    """Both sides of the comparison: the leader's, and that of a follower that it asks."""

    def __init__(self, context: ReplicaContext, leader: Leader) -> None:
        self._node_id = context.config.node_id
        self._heartbeat_s = context.config.heartbeat_s
        self._engine = context.engine
        self._members = context.members
        self._network = context.host.network
        self._clock = context.host.clock
        self._leader = leader
        self._number = 0
        self._measuring: tuple[str, int, float] | None = None  # the leader that asked, its number, and when
        self._echoed: set[str] = set()
        self.reset()

    def reset(self) -> None:
        """Discard what was measured when this node was last the leader."""
        # For each heartbeat: how long a majority's reply was overdue, or 0, and the bytes in flight.
        self._samples: deque[tuple[float, int]] = deque(maxlen=HEARTBEATS)
        self._round, self._sent_at, self._sampled_at = 0, 0.0, -math.inf
        self._pause_s, self._compare_at = PAUSE_S_MIN, -math.inf
        self._limit_s = 0.0  # a follower whose echo took less is faster
        self._faster: list[str] = []

    # On the leader.

    @property
    def delay_s(self) -> float:
        """The longest recent wait for a majority's reply to a heartbeat."""
        return max((waited_s for waited_s, _ in self._samples), default=0.0)

    def sample(self, now: float) -> list[str]:
        """Call it before each heartbeat. Return the voters with much faster links, if this leader's lag."""
        leader, is_punctual = self._leader, now - self._sampled_at <= PUNCTUAL * self._heartbeat_s
        self._sampled_at = now
        if not is_punctual or leader.has_majority(lambda progress: progress.round_seen >= self._round):
            self._round, self._sent_at = leader.next_round, now
        in_flight = max((each.in_flight_bytes for each in leader.progress.values()), default=0)
        self._samples.append((now - self._sent_at, in_flight))
        late = [waited_s for waited_s, _ in self._samples if waited_s]
        if not late:
            self._pause_s, self._faster = PAUSE_S_MIN, []
        elif len(late) >= LATE_COUNT and now >= self._compare_at:
            self._compare_at, self._pause_s = now + self._pause_s, min(4 * self._pause_s, PAUSE_S_MAX)
            self._compare(sum(late) / len(late), max(size for _, size in self._samples))
        return self._faster if late else []

    def _compare(self, waited_s: float, size: int) -> None:
        self._number += 1
        self._limit_s, self._faster = waited_s / SLOW_FACTOR / max(1.0, size / ECHO_BYTES_MAX), []
        request = CheckLinks(number=self._number, size=min(size, ECHO_BYTES_MAX))
        for peer_id in sorted(self._members.current.voters - {self._node_id}):
            self._network.send(peer_id, PeerMessage(term=self._engine.term, check_links=request))

    def on_reply(self, peer_id: str, reply: CheckLinksReply) -> None:
        """Record how fast a follower has reached the others."""
        if reply.number == self._number and reply.took_us / 1e6 < self._limit_s:
            self._faster.append(peer_id)

    # On a follower.

    def on_request(self, leader_id: str, request: CheckLinks) -> None:
        """Send an echo to the other followers."""
        self._measuring, self._echoed = (leader_id, request.number, self._clock()), {self._node_id}
        message = PeerMessage(term=self._engine.term, echo=Echo(number=request.number))
        load = [bytes(min(request.size, ECHO_BYTES_MAX))] if request.size else []
        for peer_id in sorted(self._members.current.voters - {self._node_id, leader_id}):
            if self._network.has_capacity(peer_id):
                self._network.send(peer_id, message, load)

    def on_echo(self, peer_id: str, echo: Echo) -> None:
        """Return a peer's echo, or count the return of this node's."""
        term = self._engine.term
        if not echo.is_reply:
            self._network.send(peer_id, PeerMessage(term=term, echo=Echo(number=echo.number, is_reply=True)))
        elif self._measuring is not None and self._measuring[1] == echo.number:
            self._echoed.add(peer_id)
            if quorum.is_majority(self._echoed, self._members.current.voters):
                (leader_id, number, began), self._measuring = self._measuring, None
                reply = CheckLinksReply(number=number, took_us=round((self._clock() - began) * 1e6))
                self._network.send(leader_id, PeerMessage(term=term, check_links_reply=reply))
