"""What a node tells the clients of its external ports, who cannot reach the cluster's own addresses."""

from __future__ import annotations

from dataclasses import replace

from quorumlog.node.machine.result import Refused
from quorumlog.proto import service_pb2
from quorumlog.raft.consensus import Consensus


class ExternalView:
    """Replaces advertised addresses with external ones. A node without an external address keeps its own."""

    def __init__(self, consensus: Consensus) -> None:
        self._consensus = consensus

    def address(self, node_id: str, advertised: str) -> str:
        """Return the address of a node's client port."""
        return self._consensus.listeners_of(node_id).get("external", advertised)

    def refused(self, refused: Refused) -> Refused:
        """Return an error with the leader's external address."""
        metadata = dict(refused.metadata)
        if "leader_address" not in metadata:
            return refused
        metadata["leader_address"] = self.address(metadata.get("leader_id", ""), metadata["leader_address"])
        return replace(refused, metadata=tuple(metadata.items()))

    def status(self, raw: bytes) -> bytes:
        """Return a serialized StatusResponse with the nodes' external addresses."""
        status = service_pb2.StatusResponse.FromString(raw)
        for each in status.addresses:
            each.client = each.external or each.client
        for node in (each for each in status.nodes if each.external_address):
            node.client_address = node.external_address
            node.wire_address = self._consensus.listeners_of(node.node_id).get("wire.external", "")
            host = node.external_address.rpartition(":")[0]
            if kafka := [each for each in node.kafka_addresses if each.rpartition(":")[0] == host]:
                node.kafka_addresses[:] = kafka
        return status.SerializeToString()
