"""Planted bugs in the consumer and in the node's fetch stream."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tests.explore.mutants.mutant import Edit, Mutant

_CLIENT: Final = {"runs": "the simulation's consumers use only a part of the client"}
_STREAM: Final = {"runs": "the simulation's consumers use only a part of the fetch stream"}
_CONSUMER: Final = ("tests/explore/client/test_consumer.py",)
_CORE: Final = "quorumlog/client/consumer/core.py"
_PARTITIONS: Final = "quorumlog/client/consumer/group/partitions.py"
# Without this defence of the product, the model has to notice by itself.
_NO_ORDER_CHECK: Final = Edit(
    "quorumlog/client/consumer/order.py", "advance", "previous is not None", "False"
)

_IN_CONSUMER: Final = (
    Mutant(
        name="a-commit-in-flight-covers-later-records",
        path=_PARTITIONS,
        function="MemberPartitions._cover",
        before="offsets[key] in covering",
        after="True",
        tests=("tests/explore/workers/test_findings.py",),
        unseen=_CLIENT,
    ),
    Mutant(
        name="a-divided-response-moves-the-position-back",
        path="quorumlog/client/consumer/cursor.py",
        function="Cursor._unpacked_together",
        before="self._pass(next_offset)",
        after="self.position = min(next_offset, self.end or next_offset)",
        tests=_CONSUMER,
        unseen=_CLIENT,
        also=(_NO_ORDER_CHECK,),
    ),
    Mutant(
        name="a-suspended-batch-counts-as-delivered",
        path=_CORE,
        function="ConsumerCore._suspend",
        before="cursor, batch.next_offset",
        after="cursor, position",
        tests=_CONSUMER,
        unseen=_CLIENT,
    ),
    Mutant(
        name="a-pause-skips-records-that-were-read-ahead",
        path=_CORE,
        function="ConsumerCore._rewind",
        before="self._take_back(partition)",
        after="self.taken(partition)",
        tests=_CONSUMER,
        unseen=_CLIENT,
    ),
    Mutant(
        name="a-partly-taken-run-counts-as-delivered",
        path="quorumlog/client/consumer/tail_runs.py",
        function="TailRuns.take",
        before="cursor.position = end",
        after="cursor.position = cursor.fetched",
        tests=_CONSUMER,
        unseen=_CLIENT,
    ),
    Mutant(
        name="a-response-from-before-a-seek-is-delivered",
        path="quorumlog/client/consumer/fetching/stream_state.py",
        function="StreamState.add",
        before="self._number + 1",
        after="max(1, self._number)",
        tests=_CONSUMER,
        unseen=_CLIENT,
    ),
    Mutant(
        name="a-start-at-the-end-skips-trimmed-records",
        path="quorumlog/client/consumer/fetching/locator.py",
        function="Locator._may_begin_later",
        before="first < latest",
        after="first <= latest",
        tests=_CONSUMER,
        unseen=_CLIENT,
    ),
    Mutant(
        name="a-released-partition-keeps-an-early-commit",
        path=_PARTITIONS,
        function="MemberPartitions._last_commits",
        before='self.options.commit == "before"',
        after="False",
        tests=("tests/explore/client/test_group.py",),
        unseen=_CLIENT,
    ),
    Mutant(
        name="a-failed-transaction-does-not-rewind",
        path=_PARTITIONS,
        function="MemberPartitions.failed",
        before="self._committed[partition] if outcome is None else ",
        after="",
        tests=("tests/explore/client/test_processor.py",),
        unseen=_CLIENT,
    ),
    Mutant(
        name="staged-records-count-as-delivered",
        path=_CORE,
        function="ConsumerCore.taken",
        before="self._is_deferred and",
        after="False and",
        tests=("tests/explore/client/test_blocking_consumer.py",),
        unseen=_CLIENT,
    ),
)

_IN_FETCH_STREAM: Final = (
    Mutant(
        name="a-turn-moves-a-partition-to-its-end",
        path="node/service/fetch_stream/stream.py",
        function="FetchStream._send",
        before="run.position.offset = run.next_offset",
        after="run.position.offset = run.position.place.partition.next_offset",
        tests=_CONSUMER,
        unseen=_STREAM,
    ),
    Mutant(
        name="a-window-does-not-queue-its-partitions-again",
        path="node/service/fetch_stream/stream.py",
        function="FetchStream._send",
        before="[*turn.alone, *(run.position for run in turn.runs)]",
        after="turn.alone",
        tests=_CONSUMER,
        unseen=_STREAM,
    ),
    Mutant(
        name="a-response-names-a-request-that-is-not-applied",
        path="node/service/fetch_stream/stream.py",
        function="FetchStream._receive",
        before="await self._changes.put(request)",
        after="self._request_number = request.number; await self._changes.put(request)",
        tests=_CONSUMER,
        unseen=_STREAM,
    ),
    Mutant(
        name="a-partition-with-a-backlog-is-not-subscribed",
        path="node/service/fetch_stream/partitions.py",
        function="StreamPartitions._add",
        before="position.end > topic.partitions[number].stable_offset",
        after="position.offset >= topic.partitions[number].stable_offset",
        tests=_CONSUMER,
        unseen=_STREAM,
    ),
    Mutant(
        name="a-seek-keeps-the-old-position-too",
        path="node/service/fetch_stream/partitions.py",
        function="StreamPartitions.apply",
        before="self._remove_numbers(added.topic, numbers)",
        after="pass",
        tests=("tests/unit/node/test_fetch_stream.py::test_adding_a_partition_again_replaces_its_position",),
        unseen=_STREAM,
    ),
    Mutant(
        name="a-push-drops-the-changes-of-unsent-partitions",
        path="node/service/fetch_stream/stream.py",
        function="FetchStream._push",
        before="for key in subscription.changed if key in known]",
        after="for key in subscription.changed if key in known][:2]",
        tests=_CONSUMER,
        unseen=_STREAM,
    ),
)

READING: Final[Sequence[Mutant]] = (*_IN_CONSUMER, *_IN_FETCH_STREAM)
