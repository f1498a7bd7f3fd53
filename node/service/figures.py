"""FigureService: the counts that this node alone knows, for the status pages of the other nodes."""

from __future__ import annotations

from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.call import Caller
from quorumlog.node.service.group.queue.inspection import QueueInspection
from quorumlog.proto import entry_pb2, service_pb2


class FigureService:
    """See the module."""

    def __init__(self, raft_group: RaftGroup, queues: QueueInspection) -> None:
        self._raft_group = raft_group
        self._queues = queues

    def fill(self, figures: service_pb2.Figures, caller: Caller) -> None:
        """Add them, unless the caller is known to be a client: it may lack grants for some topics."""
        if caller.identity is not None and not caller.identity.is_node:
            return
        for topic_id, traffic in self._raft_group.reader.traffic.by_id.items():
            if traffic.records_out:
                figures.records_out[topic_id] = traffic.records_out
                figures.bytes_out[topic_id] = traffic.bytes_out
        for group in self._raft_group.machine.groups:
            if group.kind == entry_pb2.GROUP_QUEUE and (totals := self._queues.totals(group)) is not None:
                figures.queues.add(group_id=group.group_id, **totals._asdict())
