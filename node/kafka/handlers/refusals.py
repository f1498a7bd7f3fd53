"""Requests for features that are not served. A response reaches the user; a closed connection would not."""

from __future__ import annotations

import asyncio
from typing import Final

from quorumlog.node.kafka.call import KafkaCall
from quorumlog.node.kafka.codec.errors import GROUPS, ErrorCode, failure
from quorumlog.node.kafka.codec.reader import BadRequest
from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.node.kafka.handlers.items import admission, outcome
from quorumlog.node.kafka.handlers.produce import OLD_FORMATS
from quorumlog.node.kafka.produce_request import check_partition_count

_ACLS: Final = "Kafka ACLs are not supported; manage access with `quorumlog grant`"
_WAIT_MS_MAX: Final = 500


def _refusal(call: KafkaCall, code: ErrorCode, problem: str) -> Fields:
    return failure(call.unserved(code, problem), GROUPS)


async def share_group_heartbeat(call: KafkaCall, request: Fields) -> Fields:
    """Refuse a share consumer. librdkafka would retry in silence if the request were not advertised."""

    async def refuse() -> None:
        call.caller.require_group(request["group_id"])
        problem = "share groups are not supported; use a consumer group, or a native queue"
        raise call.unserved(ErrorCode.unsupported_version, problem)

    return await outcome(refuse(), GROUPS)


async def describe_acls(call: KafkaCall, request: Fields) -> Fields:
    """Return SECURITY_DISABLED, which makes admin tools hide their ACL pages."""
    return await admission(call) or {"error_code": ErrorCode.security_disabled, "error_message": _ACLS}


async def change_acls(call: KafkaCall, request: Fields) -> Fields:
    """Refuse each item of CreateAcls or DeleteAcls."""
    items = request.get("creations") or request.get("filters") or ()
    await call.grow_response(len(items), len(items) * len(_ACLS))
    results = [await admission(call) or _refusal(call, ErrorCode.security_disabled, _ACLS)] * len(items)
    return {"results": results, "filter_results": results}


async def old_produce(call: KafkaCall, request: Fields) -> Fields:
    """Refuse each batch of a Produce version that has only the old message formats."""
    refusal = _refusal(call, ErrorCode.unsupported_for_message_format, OLD_FORMATS) | {"base_offset": -1}
    if request["acks"] == 0:
        raise BadRequest(OLD_FORMATS)
    check_partition_count(sum(len(topic["partition_data"]) for topic in request["topic_data"]))
    return {
        "responses": [
            {
                "name": topic["name"],
                "partition_responses": [refusal | {"index": x["index"]} for x in topic["partition_data"]],
            }
            for topic in request["topic_data"]
        ]
    }


async def old_list_offsets(call: KafkaCall, request: Fields) -> Fields:
    """Refuse each partition of ListOffsets 0, which a client of the old formats sends before it fetches."""
    refusal = _refusal(call, ErrorCode.unsupported_version, OLD_FORMATS)
    check_partition_count(sum(len(topic["partitions"]) for topic in request["topics"]))
    topics = request["topics"]
    return {
        "topics": [
            x | {"partitions": [each | refusal | {"count": 0} for each in x["partitions"]]} for x in topics
        ]
    }


async def old_fetch(call: KafkaCall, request: Fields) -> Fields:
    """Refuse each partition of a Fetch version that has only the old message formats."""
    refusal = _refusal(call, ErrorCode.unsupported_version, OLD_FORMATS) | {"records": b""}
    check_partition_count(sum(len(topic["partitions"]["partition"]) for topic in request["topics"]))
    await asyncio.sleep(min(request["max_wait"], _WAIT_MS_MAX) / 1000)  # some clients retry at once
    return {
        "responses": [
            {
                "topic": topic["topic"],
                "partitions": [refusal | {"partition_index": x} for x in topic["partitions"]["partition"]],
            }
            for topic in request["topics"]
        ]
    }
