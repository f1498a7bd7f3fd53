"""Maps refusals to Kafka error codes, by request type, because clients retry different codes for each."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, TypeAlias

from kio.schema.errors import ErrorCode as ErrorCode

from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.node.machine.group.incremental import KAFKA_ERROR
from quorumlog.node.machine.group.offsets import METADATA_IS_FULL
from quorumlog.node.machine.producer.kafka_transactions import INVALID_STATE
from quorumlog.node.requests.refusal_table import MESSAGE_LENGTH_MAX, drop_frames, refused_for
from quorumlog.node.service.group.classic.rebalance import GroupError
from quorumlog.proto.reason import LOST_UNTIL, Reason

Area: TypeAlias = Mapping[Reason, ErrorCode]

_ELSEWHERE: Final = Reason.NOT_LEADER, Reason.NO_LEADER, Reason.DROPPED, Reason.SHUTTING_DOWN
_LAGGING: Final = Reason.NOT_CAUGHT_UP, Reason.NOT_CONFIRMED
_LATER: Final = Reason.BUSY, Reason.NO_SPACE, Reason.KEY_MISSING, Reason.SLOW_READER
_UNKNOWN: Final = Reason.OUTCOME_UNKNOWN, Reason.LOG_FAILED
_NO_SUCH: Final = Reason.UNKNOWN_TOPIC, Reason.TOPIC_REPLACED, Reason.UNKNOWN_PARTITION
_NATIVE: Final = (  # no Kafka request can cause these
    *(Reason.MEMBERSHIP_REFUSED, Reason.TRANSFER_FAILED, Reason.UNKNOWN_NODE, Reason.GUARD_FAILED),
    *(Reason.ALREADY_DONE, Reason.GROUP_EXISTS, Reason.TRANSACTION_TOO_LARGE, Reason.WRONG_CLUSTER),
    *(Reason.NO_RECORD, Reason.DELETES_MISSED),
)

# Requests about partitions: Produce, Fetch, ListOffsets.
PARTITIONS: Final[Area] = {
    **dict.fromkeys((*_ELSEWHERE, *_LAGGING), ErrorCode.not_leader_or_follower),
    **dict.fromkeys((*_LATER, Reason.DATA_DAMAGED), ErrorCode.kafka_storage_error),
    **dict.fromkeys(_UNKNOWN, ErrorCode.request_timed_out),
    **dict.fromkeys(_NO_SUCH, ErrorCode.unknown_topic_or_partition),
    **dict.fromkeys((*_NATIVE, Reason.INTERNAL), ErrorCode.unknown_server_error),
    **dict.fromkeys((Reason.PERMISSION_DENIED, Reason.UNAUTHENTICATED), ErrorCode.topic_authorization_failed),
    Reason.TOPIC_EXISTS: ErrorCode.topic_already_exists,
    Reason.BAD_NAME: ErrorCode.invalid_topic_exception,
    Reason.BAD_REQUEST: ErrorCode.invalid_request,
    Reason.BAD_BATCH: ErrorCode.invalid_record,
    Reason.BAD_CHECKSUM: ErrorCode.corrupt_message,
    Reason.BATCH_TOO_LARGE: ErrorCode.message_too_large,
    Reason.OFFSET_OUT_OF_RANGE: ErrorCode.offset_out_of_range,
    Reason.FENCED_PRODUCER: ErrorCode.invalid_producer_epoch,
    Reason.OUT_OF_SEQUENCE: ErrorCode.out_of_order_sequence_number,
    Reason.UNKNOWN_PRODUCER: ErrorCode.unknown_producer_id,
    Reason.UNKNOWN_GROUP: ErrorCode.group_id_not_found,
    Reason.GROUP_NOT_EMPTY: ErrorCode.non_empty_group,
    Reason.UNKNOWN_MEMBER: ErrorCode.unknown_member_id,
    Reason.FENCED_MEMBER: ErrorCode.illegal_generation,
    Reason.STALE_EPOCH: ErrorCode.illegal_generation,
    Reason.UNSUPPORTED: ErrorCode.unsupported_version,
}
ADMIN: Final[Area] = {
    **PARTITIONS,
    # Admin clients retry only this code, and librdkafka can take a timeout for a success.
    **dict.fromkeys((*_ELSEWHERE, *_LAGGING), ErrorCode.not_controller),
    **dict.fromkeys(_LATER, ErrorCode.request_timed_out),
}
CLUSTER: Final[Area] = {**ADMIN, Reason.PERMISSION_DENIED: ErrorCode.cluster_authorization_failed}
GROUPS: Final[Area] = {
    **PARTITIONS,
    **dict.fromkeys(_ELSEWHERE, ErrorCode.not_coordinator),
    **dict.fromkeys((*_LAGGING, *_LATER, *_UNKNOWN), ErrorCode.coordinator_not_available),
    Reason.BAD_NAME: ErrorCode.invalid_group_id,
    Reason.PERMISSION_DENIED: ErrorCode.group_authorization_failed,
}
TRANSACTIONS: Final[Area] = {
    **GROUPS,
    # librdkafka takes any other code for an unknown outcome of EndTxn to mean that the commit failed.
    **dict.fromkeys(
        (Reason.INTERNAL, Reason.STALE_EPOCH, Reason.UNKNOWN_GROUP), ErrorCode.coordinator_not_available
    ),
    **dict.fromkeys(
        (Reason.PERMISSION_DENIED, Reason.UNAUTHENTICATED), ErrorCode.transactional_id_authorization_failed
    ),
    **dict.fromkeys((Reason.BAD_NAME, Reason.TRANSACTION_TOO_LARGE), ErrorCode.invalid_request),
    Reason.UNKNOWN_PRODUCER: ErrorCode.invalid_producer_id_mapping,
    Reason.GROUP_NOT_EMPTY: ErrorCode.unknown_member_id,
}
_TRANSACTION_TABLES: Final = "transaction_partitions", "aborted_ranges"


class KafkaError(Exception):
    """An error with a Kafka error code, for failures that have no equivalent in quorumlog's own API."""

    def __init__(self, code: ErrorCode, message: str = "") -> None:
        super().__init__(message)
        self.code = code


def failure(error: Exception, area: Area) -> Fields:
    """Return `error_code` and `error_message` for an exception. Log it if it is unexpected."""
    if isinstance(error, KafkaError):
        code, message = error.code, str(error)
    elif isinstance(error, GroupError):
        code, message = ErrorCode[error.code], ""
    else:
        refused = refused_for(error)
        code, message = area.get(refused.reason, ErrorCode.unknown_server_error), refused.message
        is_about_groups = area.get(Reason.BAD_NAME) is ErrorCode.invalid_group_id  # GROUPS, or a variant
        if name := dict(refused.metadata).get(KAFKA_ERROR):
            code = ErrorCode[name]
        elif INVALID_STATE in refused.metadata:
            code = ErrorCode.invalid_txn_state
        elif LOST_UNTIL in dict(
            refused.metadata
        ):  # clients retry a storage error silently, and no node helps
            code = ErrorCode.corrupt_message
        elif METADATA_IS_FULL in refused.metadata:
            code = ErrorCode.offset_metadata_too_large
        elif refused.full_table in _TRANSACTION_TABLES:
            code = ErrorCode.concurrent_transactions
        elif is_about_groups and refused.full_table and refused.reason is Reason.BAD_REQUEST:
            code = ErrorCode.group_max_size_reached  # these responses have no field for the message
    drop_frames(error)
    return {"error_code": code, "error_message": message[:MESSAGE_LENGTH_MAX] or None}
