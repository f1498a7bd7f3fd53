"""Converts between session tokens and Raft indexes, and checks the cluster id that they and calls name."""

from __future__ import annotations

from collections.abc import Collection
from functools import lru_cache
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.machine import LogMachine
from quorumlog.proto.encode import varint
from quorumlog.proto.reason import Reason
from quorumlog.proto.token import RAFT_GROUPS_MAX, BadToken, Token
from quorumlog.raft.consensus import Consensus

RAFT_GROUP: Final = 0  # the only one today
# A reader merges the tokens of many writes, or sends one per topic.
TOKENS_MAX: Final = 16
# Ends a token that comes with jobs: the index 0 of an unused Raft group, which requires nothing of any node.
# A field of the request would be plainer, but a worker that omitted it would acknowledge private jobs unseen.
_FOR_JOBS: Final = varint(RAFT_GROUPS_MAX - 1) + varint(0)


def token_at(machine: LogMachine, raft_index: int) -> Token:
    return Token(_token_head(machine.birth_id) + varint(raft_index))


def job_token(machine: LogMachine) -> Token:
    """Return the token with which a client fetches the jobs that the leader names, private ones included."""
    return Token(token_at(machine, machine.applied_index) + _FOR_JOBS)


def has_job_token(tokens: Collection[bytes]) -> bool:
    return any(each.endswith(_FOR_JOBS) for each in tokens)


@lru_cache(maxsize=16)
def _token_head(birth_id: bytes) -> bytes:
    return Token.of(birth_id, {RAFT_GROUP: 0})[:-1]


def raft_index_after(consensus: Consensus, tokens: Collection[bytes]) -> int:
    """Return the last entry that a node must have applied for these tokens; 0 if they require none.

    Raises Refusal (BAD_REQUEST, WRONG_CLUSTER, NOT_CAUGHT_UP).
    """
    if len(tokens) > TOKENS_MAX:
        raise Refusal(
            Reason.BAD_REQUEST, f"after: expected at most {TOKENS_MAX} session tokens, got {len(tokens)}"
        )
    return max((_raft_index(consensus, raw) for raw in tokens), default=0)


def _raft_index(consensus: Consensus, raw: bytes) -> int:
    try:
        birth_id, index = _parsed(raw)
    except BadToken as error:
        raise Refusal(Reason.BAD_REQUEST, f"after: {error}") from error
    if birth_id and birth_id != consensus.machine.birth_id:
        check_cluster_id(consensus, birth_id, "after: the session token belongs to another cluster")
    return index


@lru_cache(maxsize=256)  # readers repeat their token until the next write; a valid one is short
def _parsed(raw: bytes) -> tuple[bytes, int]:
    token = Token(raw)
    return token.birth_id, token.indexes().get(RAFT_GROUP, 0)


def check_cluster_id(
    consensus: Consensus,
    expected: str | bytes,
    problem: str = "",
    *,
    must_know: bool = True,
    cluster: str = "",
) -> None:
    """Raise Refusal unless this node belongs to the cluster with this id.

    A node that does not know its id yet may be a restored or new one at the old address. With `must_know`,
    it refuses with a retriable error, never a final one: the other nodes may well be the client's cluster.
    """
    if not isinstance(expected, bytes) or consensus.machine.birth_id not in (b"", expected):
        other = f"this node belongs to a different cluster named {cluster!r}"
        other += " than the one the client first reached"
        raise Refusal(Reason.WRONG_CLUSTER, problem or other, **{"cluster": cluster} if cluster else {})
    if must_know and expected != consensus.logged_birth_id:
        raise Refusal(
            Reason.NOT_CAUGHT_UP,
            f"{consensus.node_id} does not know its cluster's id yet; retry on another node",
            applied_index=consensus.applied_index,
        )
