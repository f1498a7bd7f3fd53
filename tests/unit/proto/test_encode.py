"""The encoder that uses one join writes the same bytes as protobuf."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from quorumlog.proto.batch import encode_values
from quorumlog.proto.encode import produce_request, topic_batch
from quorumlog.proto.service_pb2 import ProduceRequest, TopicBatch

VALUES = st.lists(st.lists(st.binary(max_size=300), min_size=1, max_size=3), max_size=4)


@given(VALUES, st.integers(0, 2**63))
def test_a_produce_request(values: list[list[bytes]], correlation: int) -> None:
    batches = [encode_values(each, 5) for each in values]
    pieces = [
        piece
        for partition, (header, body) in enumerate(batches)
        for piece in topic_batch("orders", partition, header, body)
    ]
    assert ProduceRequest.FromString(produce_request(pieces, correlation, 9)) == ProduceRequest(
        batches=[
            TopicBatch(
                topic="orders",
                partition=partition,
                header=header,
                body=body,
                has_largest_timestamp=header.count > 2,
                is_well_formed=True,
            )
            for partition, (header, body) in enumerate(batches)
        ],
        correlation=correlation,
        timeout_ms=9,
    )
