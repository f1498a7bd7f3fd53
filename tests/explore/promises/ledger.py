"""The accepted records and their outcomes: the second promise, as a check."""

from __future__ import annotations

from collections import Counter
from typing import Any

from quorumlog.client import BatchMetadata, QuorumlogError, RecordMetadata
from quorumlog.proto.batch import decode_batch
from tests.explore.promises.rounds import PromiseBroken, ended
from tests.support.fake_node import FakeCluster


def stored(cluster: FakeCluster, topic: str = "one", partition: int = 0) -> list[bytes]:
    """Return the values of a partition, in order."""
    batches = cluster.topics[topic][partition].batches
    return [value or b"" for each in batches for value in decode_batch(each.header, each.body).values]


class Ledger:
    """The deliveries of one producer to one partition, in the order in which it accepted them."""

    def __init__(self) -> None:
        self._accepted: list[tuple[Any, list[bytes]]] = []
        self._perhaps: set[bytes] = set()  # of calls that were cut off: accepted or not

    def accepted(self, delivery: Any, *values: bytes) -> None:
        """Note what a delivery is about."""
        self._accepted.append((delivery, list(values)))

    def perhaps(self, *values: bytes) -> None:
        """Note what may have been accepted by a call that was cut off before it could say so."""
        self._perhaps.update(values)

    async def settle(self, cluster: FakeCluster) -> None:
        """Check that each record is in the log once, in order, at its reported offset, or reported lost."""
        acknowledged: list[tuple[int, bytes]] = []
        unknown: set[bytes] = set()
        for delivery, values in self._accepted:
            outcome = await ended(f"the delivery of {values[:3]}", _outcome(delivery))
            if isinstance(outcome, RecordMetadata | BatchMetadata):
                acknowledged += [(outcome.offset + at, value) for at, value in enumerate(values)]
            elif not isinstance(outcome, QuorumlogError):
                raise PromiseBroken(f"{values[:3]}: {outcome!r}")
            elif outcome.outcome_unknown:
                unknown.update(values)
        self._check(stored(cluster), acknowledged, unknown)

    def _check(self, log: list[bytes], acknowledged: list[tuple[int, bytes]], unknown: set[bytes]) -> None:
        twice = [value for value, count in Counter(log).items() if count > 1]
        if twice:
            raise PromiseBroken(f"in the log more than once: {twice[:5]}")
        lost = [(at, value) for at, value in acknowledged if at >= len(log) or log[at] != value]
        if lost:
            raise PromiseBroken(f"acknowledged, and not where it was said to be: {lost[:5]}")
        if acknowledged != sorted(acknowledged):
            raise PromiseBroken("acknowledged records do not stand in the order of sending")
        allowed = {value for _, value in acknowledged} | unknown | self._perhaps
        ghosts = [value for value in log if value not in allowed]
        if ghosts:
            raise PromiseBroken(f"in the log, though reported as not delivered: {ghosts[:5]}")


async def _outcome(delivery: Any) -> Any:
    return await delivery
