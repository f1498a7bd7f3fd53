"""The spans of traced batches, on the leader that appends them.

    append orders                  from the request to the result
    |- queue                       until the batch is in the leader's log
    |- sync                        until the leader has it on its disk
    |- replicate n2                until that node has confirmed it, if it did before the result
    `- apply                       from the commit to the result

Spans are created from the entry's times once the result is known: replication knows nothing of spans.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Iterator, Mapping

from opentelemetry.context import Context
from opentelemetry.trace import SpanKind, Status, StatusCode, Tracer, set_span_in_context

from quorumlog.node.machine.result import Refused
from quorumlog.raft.base.proposal import Committed
from quorumlog.raft.base.stages import EntryTimes


class AppendSpans:
    """The spans of one request's batches on the leader. It is created when the request arrives.

        append orders                  from the request to the result
        |- queue                       until the batch is in the leader's log
        |- sync                        until the leader has it on its disk
        |- replicate n2                until that node has confirmed it, if it did before the result
        `- apply                       from the commit to the result

    Spans are created from the entry's times once the result is known, so replication needs no tracing code.
    """

    def __init__(
        self, tracer: Tracer, node_id: str, parents: Mapping[int, Context], topics: Mapping[int, str]
    ) -> None:
        """`parents` and `topics` are indexed by batch position. A topic is empty if a batch spans several."""
        self._tracer = tracer
        self._node_id = node_id
        self._parents = parents
        self._topics = topics
        self._began_s = time.monotonic()

    async def follow(self, position: int, outcome: Awaitable[Committed]) -> Committed:
        """Return the outcome of a batch, and create its spans. Raises what `outcome` raises."""
        try:
            committed = await outcome
        except Exception as error:
            self._end(position, EntryTimes(), {}, type(error).__name__, str(error))
            raise
        attributes = {"quorumlog.raft_index": committed.index, "quorumlog.raft_term": committed.term}
        refused = committed.result if isinstance(committed.result, Refused) else None
        if refused is None:
            self._end(position, committed.times, attributes)
        else:
            self._end(position, committed.times, attributes, str(refused.reason), refused.message)
        return committed

    def _end(
        self,
        position: int,
        times: EntryTimes,
        attributes: Mapping[str, int],
        error: str = "",
        message: str = "",
    ) -> None:
        parent = self._parents.get(position)
        if parent is None:
            return
        epoch_s = time.time() - time.monotonic()  # of the monotonic clock
        topic = self._topics.get(position, "")
        span = self._tracer.start_span(
            f"append {topic}".rstrip(),
            parent,
            SpanKind.SERVER,
            {"quorumlog.node_id": self._node_id, **attributes},
            start_time=_ns(epoch_s + self._began_s),
        )
        if topic:
            span.set_attribute("messaging.destination.name", topic)
        if error:
            span.set_attribute("error.type", error)
            span.set_status(Status(StatusCode.ERROR, message))
        if span.is_recording():
            inner = set_span_in_context(span, Context())
            for name, from_s, to_s in self._stages(times):
                stage = self._tracer.start_span(name, inner, start_time=_ns(epoch_s + from_s))
                stage.end(_ns(epoch_s + to_s))
        span.end(_ns(epoch_s + (times.applied_s or time.monotonic())))

    def _stages(self, times: EntryTimes) -> Iterator[tuple[str, float, float]]:
        """Yield the stages that were seen, with their times."""
        if not times.appended_s:
            return
        yield "queue", min(self._began_s, times.appended_s), times.appended_s
        for node_id, held_s in times.held_s.items():
            yield "sync" if node_id == self._node_id else f"replicate {node_id}", times.appended_s, held_s
        if times.committed_s:
            yield "apply", times.committed_s, times.applied_s


def _ns(time_s: float) -> int:
    return int(time_s * 1e9)
