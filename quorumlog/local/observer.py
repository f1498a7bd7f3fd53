"""ClusterObserver: polls the status of a local cluster's nodes, and waits until they agree."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from typing import Protocol, TypeVar

from quorumlog.client.admin.describe import NodeStatus
from quorumlog.client.aio import AsyncClient, connection_of
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.connection.tls import Tls

SETTLED_S = 30.0  # an election takes less than a second if the machine is not busy
_POLL_S = 0.02
# A poll waits for its slowest node. So it is short at first, and a silent node delays a wait only a little.
# Later polls get a share of the time waited so far, or a node that is merely slow would never be seen.
_PATIENCE_S = 1.0
_PATIENCE_SHARE = 1 / 4

Link = tuple[str, ...]  # the node ids of its source and its target
Statuses = dict[str, NodeStatus]
_Result = TypeVar("_Result")


class Node(Protocol):
    """A node's process or container."""

    @property
    def node_id(self) -> str: ...
    @property
    def client_address(self) -> str: ...
    @property
    def is_running(self) -> bool: ...
    @property
    def is_paused(self) -> bool: ...

    def check(self) -> None:
        """Raise an error if the node has exited unexpectedly."""


class Nodes(Protocol):
    """All nodes of a cluster."""

    @property
    def servers(self) -> Sequence[str]: ...
    @property
    def tls(self) -> Tls | None: ...
    def __iter__(self) -> Iterator[Node]: ...
    def __len__(self) -> int: ...
    def __getitem__(self, node_id: str, /) -> Node: ...


class ClusterObserver:
    """Requests each node's status from the node itself. Use it with `async with`.

    Nodes that are stopped, paused or in `removed` are left out. All methods that wait raise TimeoutError,
    with the statuses seen last, and NodeEnded if a node has exited unexpectedly.
    """

    def __init__(self, cluster: Nodes, *, discovery: bool = True) -> None:
        """Without `discovery`, it ignores the addresses that the nodes advertise, which may be a proxy's."""
        self._cluster = cluster
        self.removed: set[str] = set()  # the ids of nodes that are no longer members
        self.client = AsyncClient(
            cluster.servers,
            client_id="observer",
            require_leader=False,
            tls=cluster.tls,
            discovery=discovery,
        )

    async def __aenter__(self) -> ClusterObserver:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.client.close()

    async def formed(self) -> None:
        """Wait until every node knows the id that a new cluster gets soon after its first election.

        A node that is cut off before that refuses the clients that have learned the id from another.
        """
        await self.leader()
        await connection_of(self.client).cluster_id()
        await self.caught_up()

    async def leader(self, timeout_s: float = SETTLED_S, cut: Collection[Link] = ()) -> NodeStatus:
        """Return the status of the leader, once a majority follows it over links that are not `cut`."""
        majority = (len(self._cluster) - len(self.removed)) // 2 + 1
        return await self._until(
            lambda seen: followed_leader(seen.values(), majority, cut),
            "a majority of the nodes follows one leader",
            timeout_s,
        )

    async def caught_up(self, timeout_s: float = SETTLED_S) -> Statuses:
        """Return the statuses, once every node has applied the entries committed now."""
        leader = await self.leader(timeout_s)
        # The leader counts even if its next response is late: the other nodes may be the ones that lag.
        committed = max(each.commit_index for each in (leader, *(await self.statuses()).values()))

        def applied(seen: Statuses) -> Statuses | None:
            is_complete = {node.node_id for node in self._responsive()} <= set(seen)
            return (
                seen
                if is_complete and all(each.applied_index >= committed for each in seen.values())
                else None
            )

        return await self._until(applied, f"every node has applied entry {committed}", timeout_s)

    async def responding(self, node_ids: Collection[str], timeout_s: float = SETTLED_S) -> None:
        """Wait until each of these nodes has responded once. Other nodes may exit meanwhile."""
        waiting = set(node_ids)

        def responded(seen: Statuses) -> bool | None:
            waiting.difference_update(seen)
            return None if waiting else True

        await self._until(responded, f"there is a response from {', '.join(node_ids)}", timeout_s, waiting)

    async def statuses(self, patience_s: float = _PATIENCE_S) -> Statuses:
        """Return the status of each node that responds within `patience_s`."""
        seen = await asyncio.gather(*(self._status(node, patience_s) for node in self._responsive()))
        return {status.node_id: status for status in seen if status is not None}

    def _responsive(self) -> list[Node]:
        members = (node for node in self._cluster if node.node_id not in self.removed)
        return [node for node in members if node.is_running and not node.is_paused]

    async def _status(self, node: Node, patience_s: float) -> NodeStatus | None:
        with suppress(QuorumlogError, TimeoutError):
            async with asyncio.timeout(patience_s):
                status = await self.client.status(local=True, node=node.client_address)
                return status.node(node.node_id)
        return None

    async def _until(
        self,
        find: Callable[[Statuses], _Result | None],
        what: str,
        timeout_s: float,
        must_run: Collection[str] | None = None,  # all nodes, by default
    ) -> _Result:
        began_s = time.monotonic()
        deadline_s = began_s + timeout_s
        while True:
            for node in self._cluster:
                if must_run is None or node.node_id in must_run:
                    node.check()
            now_s = time.monotonic()
            patience_s = min((now_s - began_s) * _PATIENCE_SHARE, deadline_s - now_s)
            seen = await self.statuses(max(patience_s, _PATIENCE_S))
            found = find(seen)
            if found is not None:
                return found
            if time.monotonic() > deadline_s:
                last = "; ".join(map(_describe, seen.values())) or "no node responds"
                raise TimeoutError(
                    f"timed out after {timeout_s:g} s waiting until {what}; last status: {last}"
                )
            await asyncio.sleep(_POLL_S)


def followed_leader(
    statuses: Collection[NodeStatus], count: int, cut: Collection[Link] = ()
) -> NodeStatus | None:
    """Return the status of a leader that `count` nodes follow in its term, itself included.

    A node does not count if a link to or from its leader is `cut`: it names that leader until a timeout.
    """
    views = [
        (each.leader_id, each.term)
        for each in statuses
        if (each.node_id, each.leader_id) not in cut and (each.leader_id, each.node_id) not in cut
    ]
    leaders = (each for each in statuses if each.role == "leader")
    return next((each for each in leaders if views.count((each.node_id, each.term)) >= count), None)


def _describe(status: NodeStatus) -> str:
    return (
        f"{status.node_id}: {status.role} of term {status.term}, leader {status.leader_id or 'unknown'}, "
        f"applied {status.applied_index}"
    )
