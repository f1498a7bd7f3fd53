"""ClientProxy: stands between programs and the nodes of a test cluster, and injects their network faults.

The nodes advertise the proxy's ports as their external addresses. So a program learns no other address, in
any protocol, while the nodes and the fixture keep using the ports behind the proxy.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, Literal, NamedTuple, TypeAlias

from quorumlog.local.addresses import free_ports
from quorumlog.testing.relay import Link, Relay

Port: TypeAlias = Literal["client", "wire", "http", "kafka"]

_PROGRAM: Final = "program"  # the relay's name for the other end of every connection


class Forward(NamedTuple):
    """An address of the proxy, and that of the node's port behind it."""

    listen: str
    target: str


class ClientProxy:
    """A TCP proxy before each port that programs use. Its coroutines run on the cluster's thread."""

    def __init__(self, targets: Mapping[tuple[str, Port], str]) -> None:
        """Choose a free port for each of the nodes' addresses, given by node id and port."""
        listens = (f"127.0.0.1:{port}" for port in free_ports(len(targets)))
        self._forwards = {key: Forward(next(listens), target) for key, target in targets.items()}
        self._relay = Relay()

    def address(self, node_id: str, port: Port) -> str:
        """Return the address at which programs reach a node's port, or "" if it has no such port."""
        forward = self._forwards.get((node_id, port))
        return "" if forward is None else forward.listen

    async def open(self) -> None:
        """Listen on all ports. Raises OSError."""
        for (node_id, _), forward in self._forwards.items():
            await self._relay.serve(node_id, *forward, dialler=_PROGRAM)

    async def close(self) -> None:
        """Stop listening, and break all connections."""
        await self._relay.close()

    async def drop(self, node_ids: Iterable[str]) -> None:
        """Discard all data in both directions."""
        await self._relay.obey({"links": _both_ways(node_ids), "shape": {"lose": True}, "refuse": False})

    async def reset(self, node_ids: Iterable[str]) -> None:
        """Reset the open connections, and each new one."""
        links = _both_ways(node_ids)
        await self._relay.obey({"links": links, "shape": {"lose": False}, "cut": True, "refuse": True})

    async def slow(self, node_ids: Iterable[str], delay_s: float, bytes_per_s: float) -> None:
        """Delay the data of each connection and direction, and limit its rate."""
        shape = {"delay_s": delay_s, "rate": bytes_per_s}
        await self._relay.obey({"links": _both_ways(node_ids), "shape": shape})

    async def lose_responses(self, node_ids: Iterable[str]) -> None:
        """Discard all data from the nodes."""
        await self._relay.obey({"links": [(each, _PROGRAM) for each in node_ids], "shape": {"lose": True}})

    async def heal(self) -> None:
        """Undo all faults."""
        await self._relay.obey({"heal": True})


def _both_ways(node_ids: Iterable[str]) -> list[Link]:
    return [link for each in node_ids for link in ((_PROGRAM, each), (each, _PROGRAM))]
