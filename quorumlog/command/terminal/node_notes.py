"""Describes a node's role and problems. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quorumlog.client.admin.describe import ClusterStatus, NodeStatus

NO_ANSWER = "no answer"
ASK_A_MEMBER = "only non-member nodes responded: add a cluster member to --servers"
# Styles of rich.
ROLE_STYLES = {"leader": "bold green", "candidate": "yellow", "learner": "cyan", NO_ANSWER: "red"}


def role_of(status: ClusterStatus, node: NodeStatus) -> str:
    """Return leader, follower, candidate, learner or NO_ANSWER."""
    if not node.reachable:
        return NO_ANSWER
    learns = any(member.learner for member in status.members if member.node_id == node.node_id)
    return "learner" if learns else node.role


def is_from_outside(status: ClusterStatus) -> bool:
    """Return whether every node that responded is either not a member, or is refused by the members."""
    reasons = [node.not_voting for node in status.nodes if node.reachable]
    return all("not a member" in each or "the others refuse it" in each for each in reasons)


def address_mismatch(status: ClusterStatus, node: NodeStatus) -> tuple[str, str] | None:
    """Return a problem and advice if the cluster's peer address for a node differs from the node's own."""
    known = {member.node_id: member.peer_address for member in status.members}
    own = node.peer_address
    if not (node.reachable and own) or len(known) == 1 or known.get(node.node_id, own) == own:
        return None
    problem = f"the node's peer address is {own}, but the other nodes dial {known[node.node_id]}"
    return problem, f"quorumlog cluster set-address {node.node_id} {own}"


def notes_on(status: ClusterStatus, node_id: str) -> list[str]:
    """Return the problems of a node, as the node itself and the leader report them."""
    node = next((each for each in status.nodes if each.node_id == node_id), None)
    peer = status.peer(node_id)
    said = list(node.alarms) if node is not None else []
    if node is not None and not node.reachable:
        said.append(f"unreachable ({node.error})")
    if node is not None and node.not_voting:
        said.append(f"not voting: {node.not_voting}")
    if node is not None and node.stale and status.leader_id:
        said.append(f"stale: {node.stale}")
    if node is not None and (mismatch := address_mismatch(status, node)):
        said.append(": ".join(mismatch))
    if peer is not None and peer.refused:
        said.append(f"rejected by the leader: {peer.refused}")
    return said
