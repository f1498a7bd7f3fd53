"""The table of methods agrees with the .proto files."""

from __future__ import annotations

from quorumlog.proto.methods import BY_NUMBER, RETIRED_NUMBERS, Method, Streaming
from tests.support.extreme_requests import SERVICES


def test_the_table_agrees_with_the_services() -> None:
    declared = {
        f"/{service.full_name}/{method.name}": (method.client_streaming, method.server_streaming)
        for service in SERVICES.values()
        for method in service.methods
    }
    assert {method: (method.streaming is Streaming.BOTH, method.is_stream) for method in Method} == declared
    numbers = sorted((*BY_NUMBER, *RETIRED_NUMBERS))
    assert numbers == list(range(len(Method) + len(RETIRED_NUMBERS))), "each has a wire number of its own"
    assert len({method.label for method in Method}) == len(Method)
