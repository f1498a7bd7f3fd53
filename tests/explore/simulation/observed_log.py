"""ObservedLog: the real log of a node in a random run, compared with its simulated disk and the history.

syncs      what a log calls durable, to its node or in its watermark, would survive a power loss now
installs   a snapshot never replaces a log that holds the snapshot's last entry
"""

from __future__ import annotations

from quorumlog.storage.format import SEGMENT_HEADER_BYTES
from quorumlog.storage.format.segment_header import SegmentHeader
from quorumlog.storage.lifecycle.installation import Installation
from quorumlog.storage.log import Log, PendingSync
from tests.explore.simulation.events import get_running
from tests.explore.simulation.node import Node


class ObservedLog(Log):
    """See the module."""

    def finish_sync(self, pending: PendingSync) -> int:
        durable_index = super().finish_sync(pending)
        node, active = _running_node(), self._active
        if durable_index > active.last_index:
            node.cluster.fail(f"{node.name} calls entry {durable_index} durable, and does not have it")
            return durable_index
        inode = node.disk.names[active.directory / active.name]
        promised = {"its log": active.end_of(durable_index), "its watermark": active.watermark.position}
        for who, end in promised.items():
            frames = slice(SEGMENT_HEADER_BYTES, end)
            if end > min(inode.stored_size, active.store.end) or inode.stored[frames] != inode.cached[frames]:
                node.cluster.fail(
                    f"{node.name}: {who} calls {end} bytes of {active.name} durable: they are not"
                )
        return durable_index

    def begin_install(self, header: SegmentHeader, state: bytes) -> Installation:
        node, last = _running_node(), header.base - 1
        is_held = self.term_at(last) == node.cluster.history.entries[last].term
        if is_held and not node.consensus.replica.lacks_snapshot:
            node.cluster.fail(f"{node.name} installs a snapshot up to entry {last}, which its log holds")
        return super().begin_install(header, state)


def _running_node() -> Node:
    return get_running().node
