"""The limits of every field of every request, and that their check agrees with protobuf's parser."""

import pytest
from google.protobuf.message import DecodeError
from google.protobuf.message_factory import GetMessageClass
from hypothesis import given
from hypothesis import strategies as st

from quorumlog.proto import request_limits as limits
from quorumlog.proto import service_pb2 as pb
from quorumlog.proto.methods import Method
from quorumlog.proto.request_limits import FIELD_BYTES_MAX, FIELD_ELEMENTS_MAX, LimitExceeded, check_in_steps
from tests.support.extreme_requests import (
    UNKNOWN_NUMBER,
    empty,
    is_text,
    paths,
    request_kind,
    sized,
    within,
)

KINDS = list(dict.fromkeys(map(request_kind, Method)))
FIELDS = [(kind, path) for kind in KINDS for path in paths(kind)]


def check(kind, raw):
    return len(list(check_in_steps(kind, raw)))


def check_field(kind, path, encoded):
    check(GetMessageClass(kind), within(kind, path[:-1], encoded, {}))


def test_every_string_has_a_limit():
    exempt = set()
    for kind, path in FIELDS:
        if is_text(field := path[-1]):
            check_field(kind, path, sized(field.number, bytes(FIELD_BYTES_MAX)))
            try:
                check_field(kind, path, sized(field.number, bytes(FIELD_BYTES_MAX + 1)))
                exempt.add(field.full_name)
            except LimitExceeded as error:
                assert field.name in str(error)  # noqa: PT017
    assert exempt == {path[-1].full_name for _, path in FIELDS if is_text(path[-1])} & limits.UNLIMITED_FIELDS


def test_every_list_has_a_limit(monkeypatch):
    monkeypatch.setattr(limits, "REQUEST_ELEMENTS_MAX", 100)
    lists = [(kind, path) for kind, path in FIELDS if path[-1].is_repeated]
    assert len(lists) > 50
    for kind, path in lists:
        padding = sized(UNKNOWN_NUMBER, bytes(limits.UNCHECKED_BYTES))
        check_field(kind, path, empty(path[-1]) * 20 + padding)
        with pytest.raises(LimitExceeded, match=path[-1].name):
            check_field(kind, path, empty(path[-1]) * 101 + padding)


def test_the_exceptions_name_real_fields():
    assert {path[-1].full_name for _, path in FIELDS} >= limits.UNLIMITED_FIELDS


@pytest.mark.parametrize("element", [b"\x0a\x00", b"\x10\x01", b"\x70\x01", b"\x8a\x00\x00"])
def test_a_field_is_refused_at_its_first_element_too_many(element):
    """Batches, a singular field, an unknown one, and batches with a tag that is longer than necessary."""
    assert check(pb.ProduceRequest, element * FIELD_ELEMENTS_MAX) > 30
    with pytest.raises(LimitExceeded, match=str(FIELD_ELEMENTS_MAX)):
        check(pb.ProduceRequest, element * (FIELD_ELEMENTS_MAX + 1) + b"\xff")


def test_the_lists_of_small_messages_and_packed_numbers_add_up():
    jobs = pb.SettledJobs(runs=[1] * 60_000)
    check(pb.MemberSettle, pb.MemberSettle(jobs=[jobs] * 4).SerializeToString())
    with pytest.raises(LimitExceeded, match=str(limits.REQUEST_ELEMENTS_MAX)):
        check(pb.MemberSettle, pb.MemberSettle(jobs=[jobs] * 5).SerializeToString())


@pytest.mark.slow
def test_the_largest_requests_of_real_programs_pass():
    held = pb.GroupOffset(topic="t" * 249, topic_id=9, partition=9, offset=9, restored_ends={1: 1, 2: 2})
    for request in (
        pb.MemberMessage(join=pb.MemberJoin(held=[held] * 20_000)),
        pb.MemberMessage(extend=pb.JobRanges(ranges=[pb.JobRange(count=1)] * 100_000)),
        pb.RedactRequest(records=[pb.PartitionOffset(offset=1)] * 100_000),
        pb.TransactRequest(guards=[pb.TransactGuard(key=bytes(1 << 20))]),
    ):
        check(type(request), request.SerializeToString())


@given(st.binary(max_size=12))
def test_what_protobuf_parses_is_not_called_malformed(raw):
    try:
        check(pb.CommitOffsetsRequest, raw)
    except DecodeError:
        with pytest.raises(DecodeError):
            pb.CommitOffsetsRequest.FromString(raw)
