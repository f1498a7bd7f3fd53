"""Records/Produce: a caller's request, or a group of a stream's requests that a follower has forwarded."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.node_config import Limits
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.admission import Admission, Route
from quorumlog.node.requests.call import Call, WriteRouter, handles, parse
from quorumlog.node.requests.message_groups import pack, unpack_requests, unpack_responses
from quorumlog.node.requests.runner import ListenerCall
from quorumlog.node.service.appending.key_conditions import KeyConditions
from quorumlog.node.service.appending.producers import ProducerService
from quorumlog.node.service.records.appender import Appender, work_us
from quorumlog.node.service.records.conditional import records_of
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ProduceRecordsRequest
from quorumlog.raft.base.errors import NotLeader, RaftError
from quorumlog.storage.errors import StorageError

_UNSAFE_RETRY: Final = (
    "an earlier attempt of this call failed, and may have been stored; "
    "set producer_id and sequence to make gRPC's retries safe"
)


class RecordProduceService:
    """Admits Records requests, and routes them to the leader's Appender."""

    def __init__(
        self,
        raft_group: RaftGroup,
        router: WriteRouter,
        limits: Limits,
        admission: Admission,
        conditions: KeyConditions,
    ) -> None:
        self.appender = Appender(raft_group, ProducerService(raft_group, router), conditions, limits)
        self._router = router
        self._admission = admission
        self._conversions = raft_group.conversions.writes

    @handles(Method.RECORDS_PRODUCE)
    async def produce(self, raw: bytes, call: ListenerCall) -> bytes:
        """Append all records of a request, or none."""

        async def apply(left_s: float) -> bytes:
            raws = await unpack_requests(raw)
            route = Route.FORWARDED_GROUP if call.writes.stream_id else Route.CALL
            count, first = await self.admit(raws, call, route)
            return first or pack(await self.appender.append(raws[:count], call, call.time_left_s(left_s)))

        # A channel's retry policy applies to all calls, and cannot tell which are safe to repeat.
        try:
            if call.is_resent and not await self.is_repeatable(raw):
                raise Refusal(Reason.OUTCOME_UNKNOWN, _UNSAFE_RETRY)
            with without_redirects(call):
                return await self._router.submit(Method.RECORDS_PRODUCE, raw, call, apply)
        except (Refusal, RaftError, StorageError):
            if not await self.is_repeatable(raw):
                call.end_retries()  # so that the caller sees this error, and not the one above
            raise

    def begin_stream(self, call: Call) -> None:
        """Name a stream, so that the leader admits its forwarded groups as it does its own streams."""
        call.writes.stream_id = self._router.new_stream_id()

    async def admit(self, raws: Sequence[bytes], call: Call, route: Route) -> tuple[int, bytes | None]:
        """Wait until the first request may be served, and return how many may be served with it, in all.

        If it is a stored request's retry that a quota would hold back, also return its response.
        """

        async def find_first() -> bytes | None:
            with suppress(Refusal):  # the request's own checks report it
                return next(iter(await self.appender.first_responses(raws[:1], call)), None)
            return None

        size = len(raws[0])
        must_yield = partial(self._admission.must_end_stream, size)
        first = (await self._admission.admit_write(call, size, route, find_first, must_yield)).first
        if first is not None or len(raws) == 1:
            return 1, first
        return 1 + self._admission.admit_following(call, raws[1:]), None

    async def submit(self, raws: Sequence[bytes], call: Call) -> list[bytes]:
        """Run `Appender.append` on the leader, for requests that this node has admitted."""

        async def apply(left_s: float) -> bytes:
            return pack(await self.appender.append(raws, call, left_s))

        return unpack_responses(await self._router.submit(Method.RECORDS_PRODUCE, pack(raws), call, apply))

    async def is_repeatable(self, raw: bytes) -> bool:
        """Return whether a second attempt of a request cannot store its records twice. Raises Refusal."""
        raw, *_ = await unpack_requests(raw)
        async with self._conversions.permit(work_us([raw])):
            request = await parse(ProduceRecordsRequest, raw)
            return bool(request.producer_id) or not records_of(request)


@contextmanager
def without_redirects(call: Call) -> Iterator[None]:
    """Report a leader change as UNAVAILABLE, which gRPC clients retry, unless the caller routes by itself."""
    try:
        yield
    except (NotLeader, Refusal) as error:
        is_redirect = isinstance(error, NotLeader) or error.refused.reason is Reason.NOT_LEADER
        if is_redirect and call.may_forward:
            raise Refusal(Reason.NO_LEADER, "the leader has changed or cannot be reached; retry") from error
        raise
