"""The metadata that a node adds to a forwarded request: do not forward it again, and who the caller is."""

from __future__ import annotations

from typing import Final, TypeAlias

import grpc

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.logs.request import current_metadata
from quorumlog.node.machine.result import Refused
from quorumlog.node.requests.call import Call
from quorumlog.proto import error_details
from quorumlog.proto.identity import Identity
from quorumlog.proto.pipeline import STREAM_ID
from quorumlog.proto.protocol import UPGRADE_STEP
from quorumlog.proto.reason import Reason

NO_FORWARD: Final = "x-no-forward"
CALLER: Final = "x-caller-bin"
OWNER: Final = "x-owner"
_CALLER_BYTES_MAX: Final = 4096

Metadata: TypeAlias = tuple[tuple[str, str | bytes], ...]

_FORWARDED: Final[Metadata] = ((NO_FORWARD, "1"),)


def forwarded(call: Call) -> Metadata:
    """Return the metadata to send with a request that is forwarded to the leader."""
    identity = call.caller.identity
    stream: Metadata = ((STREAM_ID, call.writes.stream_id),) if call.writes.stream_id else ()
    if identity is None:  # fair scheduling and quotas apply to the client, not to the forwarding node
        return *_FORWARDED, (OWNER, call.owner), *stream, *current_metadata()
    return *_FORWARDED, (CALLER, encode_caller(identity)), *stream, *current_metadata()


def encode_caller(identity: Identity) -> bytes:
    """Encode a client's name, and its certificate's roles or password version, for a forwarded request."""
    if identity.user_version:
        return f"{identity.name}\n{identity.user_version}".encode()
    return "\n".join((identity.name, *sorted(identity.roles))).encode()


def decode_caller(claimed: object) -> Identity:
    """Decode the client identity in a forwarded request. The forwarding node has authenticated it."""
    if not isinstance(claimed, bytes) or not 0 < len(claimed) <= _CALLER_BYTES_MAX:
        raise Refusal(Reason.BAD_REQUEST, f"{CALLER}: expected the forwarded client's name and roles")
    try:
        name, *roles = claimed.decode().split("\n")
    except UnicodeDecodeError as error:
        raise Refusal(Reason.BAD_REQUEST, f"{CALLER}: {error}") from error
    if len(roles) == 1 and roles[0].isdecimal() and (version := int(roles[0])):
        return Identity(name, user_version=version)
    return Identity(name, roles=frozenset(roles))


def leader_refusal(error: grpc.aio.AioRpcError) -> Refusal | None:
    """Return the refusal that the leader sent, or None if the error comes from gRPC itself."""
    for key, value in error.trailing_metadata() or ():
        if key == error_details.DETAILS_KEY and isinstance(value, bytes):
            unpacked = error_details.unpack(value)
            if unpacked is not None and unpacked[1].reason:
                status, info = unpacked
                reason = Reason.said(info.reason, status.code)
                return Refusal.of(Refused(reason, status.message, tuple(info.metadata.items())))
    return None


def no_response_refusal(error: grpc.aio.AioRpcError, leader_id: str | None) -> Refusal:
    """Map a forwarded call's gRPC failure to a client error: OUTCOME_UNKNOWN if it may have been applied."""
    # No handler has run. RESOURCE_EXHAUSTED is no such proof: gRPC also gives it to calls in flight.
    if error.code() is grpc.StatusCode.UNIMPLEMENTED:
        problem = f"the leader {leader_id} runs another version, which does not support this request"
        return Refusal(Reason.UNSUPPORTED, f"{problem}: {UPGRADE_STEP}")
    # gRPC's details have an address that the caller may be unable to reach.
    return outcome_unknown(leader_id, error.code())


def outcome_unknown(leader_id: str | None, code: grpc.StatusCode) -> Refusal:
    """Return the error of a request that was sent to the leader and got no response."""
    return Refusal(
        Reason.OUTCOME_UNKNOWN,
        f"the leader {leader_id} did not respond ({code.name}); the request may have been applied",
    )
