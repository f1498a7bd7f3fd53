"""Converts between session tokens and Raft indexes."""

from __future__ import annotations

from collections.abc import Collection
from functools import lru_cache
from typing import Final

from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.proto.encode import varint
from quorumlog.proto.reason import Reason
from quorumlog.proto.token import BadToken, Token

RAFT_GROUP: Final = 0  # the only one today
# A reader merges the tokens of many writes, or sends one per topic.
TOKENS_MAX: Final = 16


def token_at(machine: LogMachine, raft_index: int) -> Token:
    return Token(_token_head(machine.birth_id) + varint(raft_index))


@lru_cache(maxsize=16)
def _token_head(birth_id: bytes) -> bytes:
    return Token.of(birth_id, {RAFT_GROUP: 0})[:-1]


def raft_index_after(machine: LogMachine, tokens: Collection[bytes]) -> int:
    """Return the last entry that a node must have applied for these tokens; 0 if they require none.

    Raises Refusal (BAD_REQUEST, WRONG_CLUSTER).
    """
    if len(tokens) > TOKENS_MAX:
        raise Refusal(
            Reason.BAD_REQUEST, f"after: expected at most {TOKENS_MAX} session tokens, got {len(tokens)}"
        )
    return max((_raft_index(machine, Token(raw)) for raw in tokens), default=0)


def _raft_index(machine: LogMachine, token: Token) -> int:
    try:
        indexes = token.indexes()
    except BadToken as error:
        raise Refusal(Reason.BAD_REQUEST, f"after: {error}") from error
    if token.birth_id and machine.birth_id and token.birth_id != machine.birth_id:
        raise Refusal(Reason.WRONG_CLUSTER, "after: the session token belongs to another cluster")
    return indexes.get(RAFT_GROUP, 0)
