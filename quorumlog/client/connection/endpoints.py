"""Endpoints: the nodes that a client knows, their leader and failures. No I/O; the clock is an argument."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Literal, TypeAlias

from quorumlog.client.base.arguments import shown
from quorumlog.client.base.errors import UnknownOption, WrongType
from quorumlog.client.base.retries import Backoff
from quorumlog.proto.protocol import CLIENT_PORT

Route: TypeAlias = Literal["leader", "any"]

MAX_ENDPOINTS = 64  # bounds the table, which grows by responses; the largest clusters have 7 members

# An unresponsive node delays each read that tries it first by about 0.3 s, so retry it with backoff.
_QUIET = Backoff(first_s=2.0, most_s=30.0)

# A follower may name a leader that has just fallen silent for about an election timeout (0.8 s by default).
STALE_HINT_S = 3.0


def parse_servers(servers: str | Iterable[str]) -> list[str]:
    """Parse "h1:p,h2", or a list of addresses, into "host:port" strings. Raises UnknownOption."""
    if isinstance(servers, Mapping):
        raise WrongType(
            "servers: expected 'host:port' or a list of addresses, got a mapping; pass it as config=..."
        )
    parts = servers.split(",") if isinstance(servers, str) else servers
    parts = list(parts) if isinstance(parts, Iterable) else [parts]
    if not all(isinstance(part, str) for part in parts):
        raise WrongType(f"servers: expected 'host:port' or a list of addresses, got {shown(servers)}")
    addresses = [_with_port(part.strip()) for part in parts if part.strip()]
    if not addresses:
        raise UnknownOption(f"servers: expected host:port[,host:port...], got {servers!r}")
    return list(dict.fromkeys(addresses))


def _with_port(address: str) -> str:
    host, colon, port = address.rpartition(":")
    if address.endswith("]") or not colon:  # "[::1]" or "name"
        return f"{address}:{CLIENT_PORT}"
    if host and port.isdecimal() and 0 < int(port) < 65536 and (":" not in host or host.startswith("[")):
        return address
    raise UnknownOption(f"server address: expected host:port, got {address!r}")


@dataclass(slots=True)
class Endpoint:
    """A node's address, with its recent successes and failures."""

    address: str
    node_id: str = ""  # set for only one address of each node
    responder: str = ""  # the id of the node that last returned its status here
    failures: int = 0  # in a row
    not_before_s: float = 0.0  # others come first until then
    failed_s: float = float("-inf")  # when it last failed
    reached: bool = False  # ever
    silent: bool = False  # its last failure was a timeout, so a retry may be as slow
    silences: int = 0  # consecutive times that a hedged request to another node won
    quiet_until_s: float = 0.0  # reads ask others first until then


@dataclass(frozen=True, slots=True)
class Target:
    """The node to send a request to. With `no_forward`, a follower redirects instead of forwarding."""

    address: str
    no_forward: bool = False
    accepts_stale: bool = False  # the user has selected this node, and it is stale


@dataclass(slots=True)
class Endpoints:
    """The known nodes, in order of preference: bootstrap addresses first, then discovered ones.

    - There is always at least one endpoint. Bootstrap addresses are never dropped.
    - An endpoint that failed comes last until its backoff ends.
    - For a few seconds after the leader times out, redirects to it are ignored as probably outdated.
    - If the leader's advertised address is unreachable, writes are forwarded through another node. If the
      other nodes fail too, the leader is tried again.
    """

    addresses: list[str]
    random: Callable[[], float]
    backoff: Backoff = field(default_factory=Backoff)
    leader: str | None = None
    _table: dict[str, Endpoint] = field(default_factory=dict)
    _external: dict[str, str] = field(default_factory=dict)  # advertised address -> the one that works here
    _turn: int = 0  # advances when a node cannot take a write, so that another is tried next

    def __post_init__(self) -> None:
        self._table = {address: Endpoint(address) for address in self.addresses}
        assert self._table

    def __iter__(self) -> Iterator[Endpoint]:
        return iter(self._table.values())

    def learn(self, address: str, node_id: str = "") -> None:
        """Add an address that the cluster reported."""
        if not address:
            return
        address = self.resolve(address)
        known = self._table.get(address)
        if known is None and len(self._table) < MAX_ENDPOINTS:
            known = self._table[address] = Endpoint(address)
        if known is not None and node_id and known.node_id != node_id:
            for other in self._table.values():
                if other.node_id == node_id:
                    other.node_id = ""  # it has another address now
            known.node_id = node_id

    def resolve(self, advertised: str) -> str:
        """Map a node's advertised address to the address at which this client can reach the node."""
        return self._external.get(advertised, advertised)

    def use_external(self, node_id: str, advertised: str, external: str) -> None:
        """From now on, connect to a node at the address that it advertises for external clients."""
        self._external[advertised] = external
        self.learn(external, node_id)
        if advertised != external and advertised not in self.addresses:
            self._table.pop(advertised, None)
        if self.leader == advertised:
            self.set_leader(external)

    def retain(self, node_ids: Collection[str], externals: Collection[str]) -> None:
        """Forget the addresses of nodes not in `node_ids`, and external addresses not in `externals`."""
        self._external = {key: each for key, each in self._external.items() if each in externals}
        self._table = {
            address: each
            for address, each in self._table.items()
            if each.node_id in node_ids or address in self.addresses or address == self.leader
        }

    def set_leader(self, address: str, node_id: str = "") -> None:
        """Record that the node at this address is reported to be the leader."""
        address = self.resolve(address)
        if node_id or address not in self._table:
            self.learn(address, node_id)
        self.leader = address if address in self._table else None

    def clear_leader(self, address: str) -> None:
        """Record that the node at `address` is not the leader, and does not know which node is."""
        if self.leader == address:
            self.leader = None
        self._turn += 1

    def succeeded(self, address: str) -> None:
        """Record that this node responded."""
        endpoint = self._table.get(address)
        if endpoint is not None:
            endpoint.failures = 0
            endpoint.not_before_s = 0.0
            endpoint.silences = 0
            endpoint.quiet_until_s = 0.0
            endpoint.reached = True

    def failed(self, address: str, now_s: float, *, silent: bool = False) -> None:
        """Record a failed request to a node. `silent` means that it timed out without any response."""
        endpoint = self._table.get(address)
        if endpoint is None:
            return
        endpoint.failures += 1
        endpoint.failed_s = now_s
        endpoint.silent = silent
        endpoint.not_before_s = now_s + self.backoff.pause_s(endpoint.failures, self.random)
        if self.leader == address and endpoint.reached:
            self.leader = None  # it has probably died; an unreached one stays named: see for_write
        self._turn += 1

    def was_silent(self, address: str, now_s: float) -> None:
        """Record that a node was slow to respond, so that reads prefer other nodes for a while."""
        endpoint = self._table.get(address)
        if endpoint is not None:
            endpoint.silences += 1
            endpoint.quiet_until_s = now_s + _QUIET.pause_s(endpoint.silences, self.random)

    def for_write(self, now_s: float, route: Route) -> Target:
        """Choose the node to send the next write to: normally the leader, if it is known and reachable."""
        if route == "any":
            return Target(self._in_order(now_s, self._turn).address)
        leader = self._table.get(self.leader or "")
        if leader is None:
            return Target(self._in_order(now_s, self._turn).address, no_forward=True)
        if leader.failures == 0:
            return Target(leader.address, no_forward=True)
        if not leader.reached:  # reported by others, but unreachable from here
            other = self._in_order(now_s, self._turn, avoid=leader)
            # The others fail too, so try the leader again.
            if other.failures and now_s >= leader.not_before_s:
                return Target(leader.address, no_forward=True)
            return Target(other.address)
        if not leader.silent and now_s >= leader.not_before_s:  # it may be back, and elected
            return Target(leader.address, no_forward=True)
        hint_is_fresh = now_s - leader.failed_s < STALE_HINT_S
        return Target(self._in_order(now_s, self._turn, avoid=leader).address, no_forward=hint_is_fresh)

    def for_reads(
        self, now_s: float, start: int = 0, prefers: Callable[[str], bool] | None = None
    ) -> list[str]:
        """Return node addresses for a read, healthy ones first, rotated by `start` to spread the load.

        Among the healthy ones, the addresses that `prefers` accepts come first.
        """
        table = list(self._table.values())
        turned = _rotated(table, start)
        if prefers is not None:
            preferred = [each for each in table if prefers(each.address)]
            others = [each for each in turned if not prefers(each.address)]
            turned = _rotated(preferred, start) + others
        turned.sort(key=lambda each: max(each.not_before_s, each.quiet_until_s, now_s))  # stable
        return [endpoint.address for endpoint in turned]

    def answers(self, address: str) -> bool:
        """Return whether this node responded to its last request."""
        endpoint = self._table.get(address)
        return endpoint is not None and endpoint.reached and not endpoint.failures

    def address_of(self, node: str) -> str | None:
        """Return the address of a node given by id or by address, or None if it is not known."""
        if node in self._table:
            return node
        return next((known.address for known in self._table.values() if known.node_id == node), None)

    def responded(self, address: str, node_id: str) -> None:
        """Record which node returned its status at an address."""
        if (endpoint := self._table.get(address)) is not None:
            endpoint.responder = node_id

    def node_at(self, address: str) -> str:
        """Return the id of the node at an address, or "" if it is not known."""
        endpoint = self._table.get(address)
        return "" if endpoint is None else endpoint.node_id or endpoint.responder

    def _in_order(self, now_s: float, start: int = 0, avoid: Endpoint | None = None) -> Endpoint:
        table = [endpoint for endpoint in self._table.values() if endpoint is not avoid]
        if not table:
            return next(iter(self._table.values()))
        turned = _rotated(table, start)
        # min() is stable: it picks the first available endpoint, or else the one whose backoff ends first.
        return min(turned, key=lambda endpoint: max(endpoint.not_before_s, now_s))


def _rotated(endpoints: list[Endpoint], start: int) -> list[Endpoint]:
    first = start % max(len(endpoints), 1)
    return endpoints[first:] + endpoints[:first]
