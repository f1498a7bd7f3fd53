"""Aborts Kafka transactions that exceed their timeout, and deletes transactional ids that are long unused."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from itertools import islice
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.raft_group.proposals import PROPOSAL_S, propose_one
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.group.coordinator import LeaseClock
from quorumlog.node.service.group.expiry import UNUSED_NAME_MS
from quorumlog.proto import entry_pb2
from quorumlog.raft.base.errors import RaftError

logger = logging.getLogger(__name__)

_POLL_S: Final = 0.5  # the lease clock advances by at most a second per reading
_AT_ONCE: Final = 200  # commands; applying them blocks the event loop for a few milliseconds


class TransactionTimer:
    """Runs on the leader. A transaction's timeout counts from when this leader first saw it."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._raft_group = raft_group
        self._transactions = raft_group.machine.kafka_transactions
        self._seen_s: dict[int, float] = {}  # by the stamp of an open transaction

    async def lead(self) -> None:
        """Check the timeouts until cancelled."""
        clock = LeaseClock(asyncio.get_running_loop().time)
        while True:
            await asyncio.sleep(_POLL_S)
            while due := list(islice(self._due(clock()), _AT_ONCE)):
                if not all(await asyncio.gather(*map(self._propose, due))):
                    break

    def resign(self) -> None:
        """Forget when the open transactions were first seen."""
        self._seen_s = {}

    def _due(self, now_s: float) -> Iterator[entry_pb2.AbortTransaction]:
        opened = {
            each.transaction.stamp: each for each in self._transactions.open if each.transaction is not None
        }
        self._seen_s = {stamp: self._seen_s.get(stamp, now_s) for stamp in opened}
        for stamp, producer in opened.items():
            if now_s - self._seen_s[stamp] >= producer.timeout_ms / 1000:
                yield entry_pb2.AbortTransaction(name=producer.name, stamp=stamp)
        for producer in self._transactions:
            is_recent = producer.active_ms + UNUSED_NAME_MS > self._raft_group.consensus.retention_time_ms
            if is_recent or producer.transaction is not None:
                break
            yield entry_pb2.AbortTransaction(name=producer.name, active_ms=producer.active_ms, forgets=True)

    async def _propose(self, abort: entry_pb2.AbortTransaction) -> bool:
        try:
            await propose_one(self._raft_group, entry_pb2.Operation(abort_transaction=abort), PROPOSAL_S)
        except (Refusal, RaftError) as error:  # the producer was faster, or the next check retries
            logger.debug("did not abort or delete transactional id %r: %s", abort.name, error)
            return False
        if abort.forgets:
            logger.debug("deleted transactional id %r, which expired", abort.name)
        else:
            logger.warning("aborted the transaction of %r, which timed out", abort.name)
        return True
