"""The state of a cluster's objects in the bucket of tiered storage."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field

from quorumlog.client.base.errors import InvalidRequest
from quorumlog.client.connection.connection import Connection
from quorumlog.proto import service_pb2


@dataclass(frozen=True, slots=True)
class OffsetRange:
    """The offsets of a partition from `first` to before `end`."""

    topic: str
    partition: int
    first: int
    end: int

    def __str__(self) -> str:
        return f"{self.topic}/{self.partition}: offsets {self.first} to {self.end - 1}"


@dataclass(frozen=True, slots=True)
class LostObject:
    """An object that is missing or corrupt. `name` is relative to the bucket's URL."""

    name: str
    problem: str
    ranges: tuple[OffsetRange, ...]
    redacted_at: int  # a backup from before this Raft index may hold redacted records at these offsets


@dataclass(frozen=True, slots=True)
class TieringStatus:
    """Who may delete the cluster's objects, and which ones there are.

    Topics use the *listed* objects. *Released* ones wait for their deletion. *Unlisted* ones come from
    another history of the cluster, such as a copy, and only a purge deletes them. `adopts_at_ms` is 0 for the
    owner. `lost` and `gaps` have at most 1,000 elements each.
    """

    bucket: str
    folder: str
    is_owner: bool
    is_disputed: bool
    adopts_at_ms: int
    listed_objects: int
    listed_bytes: int
    released_objects: int
    released_bytes: int
    unlisted_objects: int
    unlisted_bytes: int
    lost: tuple[LostObject, ...]
    gaps: tuple[OffsetRange, ...]


def ranges_of(ranges: Iterable[service_pb2.OffsetRange]) -> tuple[OffsetRange, ...]:
    """Convert the ranges of a response."""
    return tuple(OffsetRange(each.topic, each.partition, each.first, each.end) for each in ranges)


def tiering_status(response: service_pb2.DescribeTieringResponse) -> TieringStatus:
    """Convert a response."""
    return TieringStatus(
        response.bucket,
        response.folder,
        response.is_owner,
        response.is_disputed,
        response.adopts_at_ms,
        response.listed.objects,
        response.listed.bytes,
        response.released.objects,
        response.released.bytes,
        response.unlisted.objects,
        response.unlisted.bytes,
        tuple(
            LostObject(each.name, each.problem, ranges_of(each.ranges), each.redacted_at)
            for each in response.lost
        ),
        ranges_of(response.gaps),
    )


@dataclass(slots=True)
class Repaired:
    """The outcome of `repair_all`."""

    objects: int
    gaps: list[OffsetRange]
    problems: list[str]  # one for each object that is still lost
    groups: list[str] = field(default_factory=list)  # those that will miss the records of a gap


async def order_repair(
    connection: Connection, repair: service_pb2.RepairObject, timeout_ms: int = 600_000
) -> service_pb2.ChangeTieringResponse:
    """Have the leader replace one lost object."""
    request = service_pb2.ChangeTieringRequest(repair=repair)
    response = await connection.call(request, write=True, deadline=connection.deadline(timeout_ms))
    assert isinstance(response, service_pb2.ChangeTieringResponse)
    return response


async def repair_all(
    describe: Callable[[], Awaitable[TieringStatus]],
    repair: Callable[[LostObject], Awaitable[service_pb2.ChangeTieringResponse]],
) -> Repaired:
    """Try to repair each lost object once. An object that is refused does not stop the others."""
    repaired, tried = Repaired(0, [], []), set[str]()
    while lost := [each for each in (await describe()).lost if each.name not in tried]:
        for each in lost:
            tried.add(each.name)
            try:
                response = await repair(each)
                repaired.gaps += ranges_of(response.gaps)
                repaired.groups = sorted({*repaired.groups, *response.groups})
                repaired.objects += 1
            except InvalidRequest as error:
                repaired.problems.append(error.message)
    return repaired
