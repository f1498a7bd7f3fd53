"""DevState: the nodes of a background cluster and their addresses, in dev.json."""

from __future__ import annotations

import json
import os
import secrets
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from quorumlog.local.addresses import Addresses
from quorumlog.proto.durable import sync_file, sync_name

FILE = "dev.json"
_FORMAT = 1


@dataclass(frozen=True, slots=True)
class DevNode:
    """One node. `pid`: 0 if it does not run."""

    node_id: str
    addresses: Addresses
    pid: int = 0


@dataclass(frozen=True, slots=True)
class DevState:
    """The cluster. `supervisor`: the id of the process that runs the nodes; 0: none."""

    nodes: tuple[DevNode, ...]
    restarts: bool = True
    supervisor: int = 0

    @property
    def servers(self) -> str:
        """The client addresses of all nodes."""
        return ",".join(node.addresses.client for node in self.nodes)

    @property
    def kafka_port(self) -> int | None:
        """The Kafka port of n1; None: the nodes have no Kafka listener."""
        address = self.nodes[0].addresses.kafka
        return int(address.rpartition(":")[2]) if address else None

    def with_pids(self, pids: Sequence[int]) -> DevState:
        """Return a copy with new process ids."""
        nodes = [replace(node, pid=pid) for node, pid in zip(self.nodes, pids, strict=True)]
        return replace(self, nodes=tuple(nodes))

    def write(self, directory: Path) -> None:
        """Replace the file; readers see the old or the new one. Raises OSError."""
        temporary = directory / f".{FILE}-{secrets.token_hex(4)}"
        with temporary.open("w", encoding="utf-8") as file:
            file.write(json.dumps({"format": _FORMAT, **asdict(self)}, indent=2) + "\n")
            sync_file(file)
        os.replace(temporary, directory / FILE)
        sync_name(directory / FILE)


def read_state(directory: Path) -> DevState | None:
    """Read the file; None: there is none. Raises ValueError, with a message for the user."""
    try:
        content = json.loads((directory / FILE).read_text("utf-8"))
    except (FileNotFoundError, NotADirectoryError):
        return None
    try:
        if content["format"] != _FORMAT:
            raise ValueError(f"{directory / FILE}: format: expected {_FORMAT}, got {content['format']!r}")
        nodes = [
            DevNode(each["node_id"], Addresses(**each["addresses"]), each["pid"]) for each in content["nodes"]
        ]
        return DevState(tuple(nodes), content["restarts"], content["supervisor"])
    except (KeyError, TypeError) as error:
        raise ValueError(f"{directory / FILE}: not a state file of quorumlog dev: {error!r}") from error
