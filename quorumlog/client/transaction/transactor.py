"""The client side of the transaction protocol.

A producer first gets an id and epoch from the cluster, then sends numbered transactions one at a time. Each
is either applied or rejected without effect.

If an attempt gets no response and no retry succeeds, the outcome is unknown. To resolve it, the producer
requests a new epoch. That fences any request still in flight, and the response names the last transaction
that was applied.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from quorumlog.client.base import errors
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.base.outcomes import in_doubt
from quorumlog.client.connection.connection import Connection
from quorumlog.client.transaction.content import Placed, digest_of, sequenced, without_body
from quorumlog.proto import service_pb2
from quorumlog.proto.deadline import Deadline

if TYPE_CHECKING:
    from quorumlog.client.tracing.spans import SendSpan

MAX_SEQUENCE = 2**32 - 1


class OutcomeExpired(errors.OutcomeUnknown):
    """The cluster no longer knows the transaction, so its outcome can never be determined."""


@dataclass(slots=True, eq=False)
class Attempt:
    """A transaction that was sent, and whether it was applied (None while that is unknown)."""

    epoch: int
    number: int
    batches: Sequence[Placed]
    applied: bool | None = None  # None: not known
    # If it was applied: the response, or what the leader knew of it when the producer was reopened.
    response: service_pb2.TransactResponse = field(default_factory=service_pb2.TransactResponse)


class Conditions(NamedTuple):
    """A transaction's guards, and the offset commits and job acknowledgements that it includes."""

    guards: Sequence[service_pb2.TransactGuard] = ()
    commit: service_pb2.GroupCommit | None = None  # refused if another consumer has a partition
    settles: Sequence[service_pb2.JobSettle] = ()  # refused if another consumer has done a job
    span: SendSpan | None = None  # of the transaction, if it is traced


@dataclass(slots=True)
class _Identity:
    producer_id: int
    epoch: int
    next_number: int = 1
    sequences: dict[tuple[str, int], int] = field(default_factory=dict)  # next, by topic and partition


class Transactor:
    """Commits transactions one at a time, under one producer id.

    If a transaction's outcome is unknown, it is kept in `pending`, and no other is sent until it is resolved.
    """

    def __init__(self, connection: Connection, name: str = "") -> None:
        """Create a transactional producer. A `name` acts like Kafka's `transactional.id`."""
        self.name = name
        self.mark = 0  # the highest mark committed under the name
        self.pending: Attempt | None = None
        self._connection = connection
        self._identity: _Identity | None = None
        self._producer_id = 0  # as it was given last
        self._opener = int(connection.random() * 2**53) if name else 0
        self._lock = asyncio.Lock()

    async def open(self, deadline: Deadline) -> None:
        """Get a new producer epoch, and resolve any transaction in doubt. Raises ProducerFenced."""
        async with self._lock:
            await self._open(deadline)

    async def commit(
        self,
        batches: Sequence[Placed],
        conditions: Conditions,
        deadline: Deadline,
        mark: int = 0,
        *,
        again: bool = False,
    ) -> Attempt:
        """Commit a transaction, and return the attempt that was applied.

        Raises GuardFailed, AlreadyDone, ProducerFenced, InvalidRequest and others.
        After an unknown outcome, either call open() to learn whether the transaction was applied, or repeat
        this call with `again=True`, which resends the transaction only if it was not applied.
        """
        async with self._lock:
            pending = self.pending
            if again and pending is not None:
                await self._open(deadline)
                if pending.applied:
                    return pending
            while True:
                identity = await self._identified(batches, deadline)
                try:
                    return await self._commit(identity, batches, conditions, deadline, mark)
                except errors.ProducerFenced as error:
                    if self.name or error.outcome_unknown:
                        raise
                    self._identity = None  # one of its own open requests arrived late; nobody else has the id
                except errors.UnknownProducer as error:
                    if self.name or error.repeated:
                        raise
                    self._producer_id, self._identity = 0, None  # expired: continue under a new id

    async def _identified(self, batches: Sequence[Placed], deadline: Deadline) -> _Identity:
        identity = self._identity
        if identity is not None and self.pending is None:
            last = max(
                [identity.sequences.get((each.topic, each.partition), 0) for each in batches], default=0
            )
            if last + sum(each.header.span for each in batches) < MAX_SEQUENCE:
                return identity
        return await self._open(deadline)

    async def _open(self, deadline: Deadline) -> _Identity:
        self._identity = None  # whatever comes of this, the epoch may be over
        request = service_pb2.OpenProducerRequest(
            producer_id=0 if self.name else self._producer_id,
            name=self.name,
            opener=self._opener,
            again=bool(self.name and self._producer_id),
            in_doubt=() if self.pending is None else map(without_body, self.pending.batches),
        )
        try:
            response = await self._connection.call(request, to_leader=True, deadline=deadline)
        except errors.UnknownProducer as error:
            pending, self.pending, self._producer_id = self.pending, None, 0
            if pending is not None:
                problem = "the transaction's producer has expired on the cluster, so the outcome is unknown"
                raise OutcomeExpired(problem, attempts=error.attempts) from error
            if self.name:
                raise
            return await self._open(deadline)
        self._producer_id, self.mark = response.producer_id, response.mark
        self._identity = _Identity(response.producer_id, response.epoch)
        self._connection.observe_token(response.last_token)  # the caller learns of that transaction now
        if self.pending is not None:
            last = response.last_epoch, response.last_number
            self.pending.applied = last == (self.pending.epoch, self.pending.number)
            self.pending.response = service_pb2.TransactResponse(token=response.last_token, duplicate=True)
            self.pending.response.MergeFrom(response.last_result)
            self.pending = None
        return self._identity

    async def _learn_outcome(self, refusal: QuorumlogError, deadline: Deadline) -> None:
        """Get a new producer epoch; the response says whether the transaction in doubt was committed."""
        try:
            await self._open(deadline)
        except (errors.OutcomeUnknown, errors.ProducerFenced, errors.ClientClosed, errors.LogFailed) as error:
            raise in_doubt(error) from error.cause
        except QuorumlogError as error:
            problem = (
                "an earlier attempt may or may not have been applied; the last attempt failed: "
                f"{refusal.message}"
            )
            raise errors.OutcomeUnknown(problem, attempts=error.attempts) from error

    async def _commit(
        self,
        identity: _Identity,
        batches: Sequence[Placed],
        conditions: Conditions,
        deadline: Deadline,
        mark: int,
    ) -> Attempt:
        numbered, following = sequenced(batches, identity.producer_id, identity.epoch, identity.sequences)
        request = service_pb2.TransactRequest(
            producer_id=identity.producer_id,
            epoch=identity.epoch,
            number=identity.next_number,
            mark=mark,
            batches=numbered,
            guards=conditions.guards,
            commit=conditions.commit,
            settles=conditions.settles,
            traces=[conditions.span.wire()] if conditions.span is not None else (),
        )
        request.digest = digest_of(request)
        attempt = self.pending = Attempt(identity.epoch, identity.next_number, batches)
        try:
            response = await self._connection.call(request, write=True, deadline=deadline)
        except QuorumlogError as error:
            if isinstance(error, errors.OutcomeUnknown):  # the deadline has passed
                raise
            if error.outcome_unknown:  # an attempt may still be in flight: fence it
                await self._learn_outcome(error, deadline)
                if attempt.applied:
                    return attempt
                error.outcome_unknown = False
            self.pending = None  # rejected without effect, so its number can be reused
            attempt.applied = False
            raise
        attempt.applied, attempt.response, self.pending = True, response, None
        identity.next_number += 1
        identity.sequences = following
        self.mark = max(self.mark, mark)
        self._connection.observe_token(response.token)
        return attempt
