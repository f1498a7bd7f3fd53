"""The rules of the protocol, checked for every message between the nodes of a random run.

A broken rule shows to clients only if further faults follow at the right moment. Here it ends the run at
once. The evidence is what the network has carried and what the simulated disks hold.

    elections   a node that hears a leader grants no pre-vote, and no vote unless that leader hands over
    replies     a follower acknowledges only durable entries, to the node that sent it entries in that term
    commits     a majority of the members, each by the data directory that the log names, has acknowledged a
                committed entry; only committed entries are held against a directory
    members     a leader changes the members only when the change before is committed
    reads       a majority has replied to one node between the request and the response of a linearizable read
    snapshots   a follower reports no more of a snapshot than has arrived

observed_log.py has the rules of the disk.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

from quorumlog.proto.peer_pb2 import AppendReply, PeerMessage

if TYPE_CHECKING:
    from quorumlog.raft.membership import Configuration
    from tests.explore.simulation.cluster import Cluster
    from tests.explore.simulation.network import End
    from tests.explore.simulation.node import Node

HEARD_S: Final = 0.25  # a leader is heard for 70% of the shortest election timeout, which is 0.4 s


@dataclass(slots=True)
class Arrived:
    """What has arrived at one end of a connection."""

    append_term: int = 0  # of the newest append
    disturbing_term: int = 0  # of a request for a vote that came while a leader was heard
    snapshots: dict[int, tuple[int, int]] = field(default_factory=dict)  # by base: bytes so far, and in all


class Protocol:
    """See the module. It observes the network, draws nothing and schedules nothing."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._arrived: WeakKeyDictionary[End, Arrived] = WeakKeyDictionary()
        self._heard: dict[str, tuple[End, int, float]] = {}  # by follower: connection, term, moment
        self._replied_at: dict[str, dict[str, float]] = defaultdict(dict)  # by leader and follower
        self._matched: dict[tuple[str, int], dict[bytes, int]] = defaultdict(dict)  # by sender and term
        self._commit_index = 0
        self._voters_min = len(cluster.names)
        cluster.network.on_sent.append(self._sent)
        cluster.network.on_arrived.append(self._arrives)
        cluster.on_linearizable_read.append(self._check_read)

    def _arrives(self, end: End, message: PeerMessage, attached_bytes: int) -> None:
        arrived = self._arrived.setdefault(end, Arrived())
        node, kind = self._cluster.nodes[end.name], message.WhichOneof("message")
        if kind in ("append_entries", "install_snapshot") and message.term >= node.consensus.term:
            self._heard[end.name] = end, message.term, self._cluster.events.now
        if kind == "append_entries":
            arrived.append_term = message.term
        elif kind == "install_snapshot":
            piece = message.install_snapshot
            so_far, _ = arrived.snapshots.get(piece.base, (0, 0))
            arrived.snapshots[piece.base] = max(so_far, piece.position + attached_bytes), piece.size
        elif kind == "request_vote" and message.term > node.consensus.term:
            disturbs = self._hears_leader(node) and not message.request_vote.transfer
            if disturbs:
                arrived.disturbing_term = message.term

    def _sent(self, end: End, message: PeerMessage, _attached_bytes: int) -> None:
        node, arrived = self._cluster.nodes[end.name], self._arrived.setdefault(end, Arrived())
        problem = None
        match message.WhichOneof("message"):
            case "pre_vote_reply" if message.pre_vote_reply.granted and self._hears_leader(node):
                problem = "grants a pre-vote while it hears a leader"
            case "vote" if message.term == arrived.disturbing_term:
                problem = "grants a vote while it hears a leader"
            case "append_reply":
                problem = self._judge_reply(node, end.other_name, message, arrived)
            case "append_entries":
                problem = self._judge_commit(node, message) or self._judge_members(node)
            case "confirmations":
                problem = self._judge_confirmations(node, message)
            case "snapshot_reply" if not message.snapshot_reply.installed:
                reply = message.snapshot_reply
                so_far, size = arrived.snapshots[reply.base]
                if so_far < reply.position != size:  # an install outlives the connection that began it
                    problem = f"reports {reply.position} bytes of a snapshot, {so_far} have arrived"
        if problem is not None:
            self._cluster.fail(f"{end.name} to {end.other_name} in term {message.term}: {problem}")

    def _hears_leader(self, node: Node) -> bool:
        if node.name not in self._heard:
            return False
        end, term, moment = self._heard[node.name]
        return not end.closed and term <= node.consensus.term and self._cluster.events.now - moment < HEARD_S

    def _judge_reply(self, node: Node, leader: str, message: PeerMessage, arrived: Arrived) -> str | None:
        self._replied_at[leader][node.name] = self._cluster.events.now
        reply = message.append_reply
        if reply.outcome != AppendReply.MATCHED:
            return None
        matched = self._matched[node.name, message.term]
        matched[node.directory_id] = max(matched.get(node.directory_id, 0), reply.index)
        if message.term != arrived.append_term:
            return f"acknowledges entry {reply.index}, which was sent in term {arrived.append_term}"
        if reply.index > node.consensus.log.durable_index:  # the runs have the sync policy `always`
            return f"acknowledges entry {reply.index}, which is not durable"
        return None

    def _judge_commit(self, leader: Node, message: PeerMessage) -> str | None:
        replica, index = leader.consensus.replica, message.append_entries.commit_index
        if index <= self._commit_index:
            return None
        self._commit_index = index
        if index < replica.engine.no_op_index:  # committed in an earlier term
            return None
        # The members may have changed between the commit and this message.
        configurations = replica.members._configurations
        if any(self._is_held(index, leader, message.term, each) for each in configurations):
            return None
        return f"commits entry {index}, which no majority of the members' directories has acknowledged"

    def _is_held(self, index: int, leader: Node, term: int, configuration: Configuration) -> bool:
        voters = configuration.voters
        holders = {leader.name} | {
            name
            for name in voters
            for directory_id, matched in self._matched[name, term].items()
            if matched >= index and configuration.members[name].directory_id in (b"", directory_id)
        }
        return 2 * len(holders & voters) > len(voters)

    def _judge_members(self, leader: Node) -> str | None:
        replica = leader.consensus.replica
        self._voters_min = min(self._voters_min, len(replica.members.current.voters))
        indexes = [each.index for each in replica.members._configurations]
        pending = [index for index in indexes if index > replica.raft_log.commit_index]
        if len(pending) > 1 and pending[-1] > replica.engine.no_op_index:
            return f"the changes of members in entries {pending} are in flight together"
        return None

    def _judge_confirmations(self, leader: Node, message: PeerMessage) -> str | None:
        committed = max(
            self._commit_index,
            self._cluster.history.last_index,
            leader.consensus.replica.raft_log.commit_index,
        )
        for each in message.confirmations.confirmed:
            if (index := max(each.index, each.weak_index)) > committed:
                return f"holds entry {index} against {each.node_id}; {committed} is committed"
        return None

    def _check_read(self, who: str, began_s: float) -> None:
        replies = (sum(at >= began_s for at in each.values()) for each in self._replied_at.values())
        if 2 * (1 + max(replies, default=0)) <= self._voters_min:
            self._cluster.fail(f"{who}: no majority has confirmed a leader since the read began")
