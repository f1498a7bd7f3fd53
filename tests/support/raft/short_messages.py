"""Converts a short peer message to the protobuf message that means the same."""

from quorumlog.proto.peer_pb2 import PeerMessage
from quorumlog.raft.base.messages import Short, append_of_short, reply_of_short


def expand(short: Short, has_entry: bool) -> PeerMessage:
    is_append, _, term, *_ = short
    if is_append:
        names = ["previous_index", "previous_term", "count", "commit_index", "round", "sync_policy"]
        fields = dict(zip(names, append_of_short(short, has_entry), strict=True))
        return PeerMessage(term=term, append_entries=fields)
    names = [
        "outcome",
        "index",
        "entry_term",
        "round",
        "voter",
        "lacks_files",
        "awaited",
        "clock_ms",
        "synced_index",
    ]
    return PeerMessage(term=term, append_reply=dict(zip(names, reply_of_short(short), strict=True)))
