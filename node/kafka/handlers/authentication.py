"""SaslHandshake and SaslAuthenticate. After a failure the connection is closed."""

from __future__ import annotations

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.kafka.call import KafkaCall
from quorumlog.node.kafka.codec.errors import ErrorCode
from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.proto.reason import Reason


async def sasl_handshake(call: KafkaCall, request: Fields) -> Fields:
    """Handle SaslHandshake. Version 0 is refused; it is advertised only because librdkafka requires that."""
    sasl, code = call.client.sasl, ErrorCode.none
    if call.version == 0:
        code = call.unserved(ErrorCode.unsupported_version, "SaslHandshake version 0 is not supported").code
    elif sasl.mechanism:
        code = ErrorCode.illegal_sasl_state
    elif request["mechanism"] not in sasl.mechanisms:
        offered = ", ".join(sasl.mechanisms) or "none without login.listen or kafka.sasl_plaintext"
        problem = f"its SASL mechanism is not supported; this node offers {offered}"
        code = call.unserved(ErrorCode.unsupported_sasl_mechanism, problem).code
    sasl.mechanism, sasl.has_failed = request["mechanism"], bool(code)
    return {"error_code": code, "mechanisms": sasl.mechanisms}


async def sasl_authenticate(call: KafkaCall, request: Fields) -> Fields:
    """Run one step of the SASL exchange."""
    sasl = call.client.sasl
    if not sasl.mechanism or sasl.user is not None:
        sasl.has_failed = True
        return {
            "error_code": ErrorCode.illegal_sasl_state,
            "error_message": "expected exactly one SaslHandshake before SaslAuthenticate",
        }
    try:
        return {"auth_bytes": await sasl.step(request["auth_bytes"])}
    except Refusal as refusal:
        if refusal.refused.reason is not Reason.UNAUTHENTICATED:
            raise  # clients retry after a disconnect, and never after this error code
        sasl.has_failed = True
        return {"error_code": ErrorCode.sasl_authentication_failed, "error_message": str(refusal)}
