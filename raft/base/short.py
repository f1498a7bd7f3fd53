"""Short messages: the usual append and its acknowledgement, as six numbers instead of a protobuf message.

    (is_append, awaited, term, index, commit_index, clock_ms)

`expand` defines their meaning. A peer of an older release gets the expanded message, and so does the general
path whenever steady.py declines one.
"""

from __future__ import annotations

from typing import Final, TypeAlias

from quorumlog.proto.entry_pb2 import SYNC_ALWAYS
from quorumlog.proto.peer_pb2 import AppendReply, PeerMessage

Short: TypeAlias = tuple[bool, bool, int, int, int, int]

SMALL_BYTES: Final = 32 << 10  # of an entry; beyond it, the data costs more than the general path does


def expand(short: Short, has_entry: bool) -> PeerMessage:
    """Return the PeerMessage that says the same. `has_entry`: an append comes with one frame."""
    is_append, awaited, term, index, commit_index, clock_ms = short
    message = PeerMessage(term=term)
    if is_append:
        request = message.append_entries
        request.previous_index, request.previous_term, request.count = index, term, int(has_entry)
        request.commit_index, request.sync_policy = commit_index, SYNC_ALWAYS
    else:
        reply = message.append_reply
        reply.outcome, reply.index, reply.entry_term = AppendReply.MATCHED, index, term
        reply.voter, reply.awaited, reply.clock_ms, reply.synced_index = True, awaited, clock_ms, index
    return message
