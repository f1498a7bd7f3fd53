"""LocalCluster: node processes on this machine with process, disk and network faults."""

from __future__ import annotations

import errno
import math
import os
import shutil
import sys
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, Literal, Self

from quorumlog.local.addresses import free_addresses, free_ports, with_kafka
from quorumlog.local.cluster import ProcessCluster
from quorumlog.local.observer import Link
from quorumlog.local.process import STOP_TIMEOUT_S, NodeEnded, end_of_log
from quorumlog.testing.base import LOG_LINES, Cluster, check_slowness
from quorumlog.testing.disk import DiskFaults
from quorumlog.testing.proxy import ClientProxy, Port
from quorumlog.testing.relay import Relay

_TRIES: Final = 5  # a port that was free when it was chosen may be taken when a node binds it
_OWN_SETTINGS: Final = (
    *("node_id", "data", "peers"),
    *(f"{port}.listen" for port in ("client", "peer", "http", "wire", "kafka")),
    *(f"tls.{file}" for file in ("certificate", "key", "authority")),
)


class LocalCluster(Cluster):
    """A cluster of local node processes with fault injection. Leaving its `with` block ends them all.

        def test_failover(quorumlog_cluster):
            topic = quorumlog_cluster.topic("orders")
            with quorumlog_cluster.client() as client, client.producer() as producer:
                producer.send(topic, b"before")
                quorumlog_cluster.kill(quorumlog_cluster.wait_leader())
                producer.send(topic, b"after")

    - `settings` configures every node, by dotted key: `{"limits.record_bytes": "4MiB"}`. The `with` statement
      raises ValueError for an invalid one, before any node starts. The cluster itself sets the node ids, the
      directories, the listen addresses and the certificates.
    - With `tls`, all ports use TLS, with a generated certificate authority.
    - A node keeps its ports and its data across restarts.
    - With `proxied`, all addresses for programs are those of a proxy, which cut_clients(), slow_clients() and
      lose_responses() need. The other network faults affect only the traffic between nodes.
    - leader() and caught_up() are coroutines, and their wait_* versions block. Any thread may call either. On
      a timeout, they raise TimeoutError with the last status of the nodes.
    """

    _nodes: ProcessCluster

    def __init__(
        self,
        directory: Path | str,
        count: int = 3,
        *,
        kafka: bool = False,
        settings: Mapping[str, object] | None = None,
        tls: bool = False,
        proxied: bool = False,
    ) -> None:
        if sys.platform == "win32":
            raise OSError("nodes do not run on Windows: run these tests in WSL")
        if not isinstance(tls, bool):
            raise TypeError(f"tls: expected True or False, got {tls!r}")
        if not isinstance(settings, Mapping | None):
            raise TypeError(f"settings: expected a mapping of dotted keys to values, got {settings!r}")
        self._directory = Path(directory)
        self._count = count
        self._has_kafka = kafka
        self._has_tls = tls
        self._is_proxied = proxied
        self._settings = {
            key: os.fspath(value) if isinstance(value, os.PathLike) else value
            for key, value in (settings or {}).items()
        }
        self._nodes = self._new_nodes()
        super().__init__()
        self._relay: Relay | None = None

    def __enter__(self) -> Self:
        try:
            self._check_settings()
            self._begin()
            self._thread.run(self._observing().formed())
        except BaseException:
            self._end()
            raise
        return self

    def _repair(self) -> None:
        self.heal()
        for node in self._nodes:
            self.repair_disk(node.node_id)
            if node.is_paused:
                self.resume(node.node_id)
        self._close_clients()
        if ended := [node.node_id for node in self._nodes if not node.is_running]:
            self.start(*ended)
        self.wait_leader()
        for node_id in sorted(self._observing().removed):
            self.rejoin(node_id)

    def _own_address(self, node_id: str, port: Literal["http", "kafka"]) -> str:
        addresses = self._nodes[node_id].addresses
        return addresses.http if port == "http" else addresses.kafka

    def _end_of_log(self, node_id: str) -> str:
        log = self._nodes[node_id].log
        return end_of_log(log, LOG_LINES) if log.exists() else ""

    # Faults.

    def kill(self, node_id: str) -> None:
        """Kill a node with SIGKILL, and wait until its process is gone."""
        self._nodes[node_id].kill()
        self._thread.run(self._nodes[node_id].ended(STOP_TIMEOUT_S))

    def stop(self, node_id: str) -> None:
        """Stop a node with SIGTERM, even a paused one, and wait. A leader transfers leadership first."""
        node = self._nodes[node_id]
        node.terminate()
        if not self._thread.run(node.ended(STOP_TIMEOUT_S)):
            raise TimeoutError(f"{node_id} has not stopped within {STOP_TIMEOUT_S:g} s; its log: {node.log}")

    def start(self, *node_ids: str) -> None:
        """Restart these nodes, or all, if they were killed or stopped, and wait until they are ready."""
        self._thread.run(self._start(*node_ids))

    def pause(self, node_id: str) -> None:
        """Freeze a node with SIGSTOP. Its connections stay open, but it does not respond."""
        self._nodes[node_id].pause()

    def resume(self, node_id: str) -> None:
        """Resume a paused node with SIGCONT."""
        self._nodes[node_id].resume()

    def partition(self, *groups: Iterable[str]) -> None:
        """Partition the network: block all traffic between nodes of different groups until heal().

        Nodes that are in none of the groups form one more group. It clears earlier faults between nodes.
        Raises ValueError if a node is in two groups.
        """
        links = self._links_between(groups)
        self._cut_only(links)
        self._obey({"heal": True, "links": links, "shape": {"hold": True}})

    def isolate(self, node_id: str) -> None:
        """Cut a node off from its peers until heal(). Clients still reach it."""
        self._block(self._links_of(node_id))

    def block_link(self, source: str, target: str) -> None:
        """Block the traffic from `source` to `target` until heal(), but not the opposite direction."""
        self._check_nodes(source, target)
        if source == target:
            raise ValueError(f"source and target must be different nodes, got {target} for both")
        self._block([(source, target)])

    def slow_link(self, node_id: str, delay_s: float = 0.0, *, bytes_per_s: float = math.inf) -> None:
        """Add latency to a node's links with its peers, or limit their bandwidth, until heal().

        Both values apply to each link and each direction.
        """
        check_slowness("slow_link", delay_s, bytes_per_s)
        self._obey({"links": self._links_of(node_id), "shape": {"delay_s": delay_s, "rate": bytes_per_s}})

    def fill_disk(self, node_id: str) -> None:
        """Simulate a full disk on a node until repair_disk(), without using any real disk space."""
        path = self._disk_faults(node_id)
        replace(DiskFaults.load(path), is_full=True).save(path)

    def slow_disk(self, node_id: str, delay_s: float = 1.0) -> None:
        """Delay each fsync of a node until repair_disk(). With `math.inf`, the disk hangs."""
        if not delay_s >= 0:
            raise ValueError(f"delay_s: expected at least 0, got {delay_s}")
        path = self._disk_faults(node_id)
        replace(DiskFaults.load(path), fsync_delay_s=delay_s).save(path)

    def repair_disk(self, node_id: str) -> None:
        """Undo fill_disk() and slow_disk()."""
        self._disk_faults(node_id).unlink(missing_ok=True)

    def remove(self, node_id: str) -> None:
        """Remove a node from the membership. Its process keeps running, and clients still reach it."""
        self._check_nodes(node_id)
        self._thread.run(self._observing().client.remove_member(node_id))
        self._observing().removed.add(node_id)

    def rejoin(self, node_id: str) -> None:
        """Restart a removed node with an empty data directory, add it, and wait until it is a voter."""
        self._check_nodes(node_id)
        if node_id not in self._observing().removed:
            raise ValueError(f"cannot rejoin {node_id}: it was not removed with remove()")
        node = self._nodes[node_id]
        self.kill(node_id)
        shutil.rmtree(node.data)
        self.start(node_id)
        self._thread.run(self._observing().client.add_member(node_id, node.addresses.dialled_by_peers))
        self._observing().removed.remove(node_id)

    # Internal. Coroutines run on the cluster's own thread.

    def _check_settings(self) -> None:
        if not self._settings:
            return
        from quorumlog.node.config.node_config import build, known  # slow to import

        for key, value in self._settings.items():
            if key in _OWN_SETTINGS or key in self._nodes["n1"].settings:
                raise ValueError(f"settings: {key}: the cluster sets it itself; remove it")
            if not isinstance(key, str) or isinstance(value, Mapping):
                raise ValueError(f"settings: {key}: expected a dotted key, such as 'limits.record_bytes'")
        node = self._nodes["n1"]
        build(known(node.own_settings() | self._nodes.settings_of(node.node_id), "settings"))

    def _disk_faults(self, node_id: str) -> Path:
        self._check_nodes(node_id)
        return self._directory.absolute() / f"{node_id}.disk.json"

    def _new_nodes(self) -> ProcessCluster:
        addresses = free_addresses(self._count, relays=True)
        addresses = with_kafka(addresses) if self._has_kafka else addresses
        nodes = ProcessCluster(self._directory, addresses, tls=self._has_tls, settings=self._settings)
        self._proxy = _put_behind_proxy(nodes) if self._is_proxied else None
        return nodes

    def _begin(self) -> None:
        for tries_left in reversed(range(_TRIES)):
            for node in self._nodes:
                node.entry_point = ["quorumlog.testing.node", str(self._disk_faults(node.node_id))]
                self.repair_disk(node.node_id)  # an earlier cluster may have used the directory
            try:
                self._nodes.configure()
                self._thread.run(self._open_relay())
                self._thread.run(self._start())
            except (NodeEnded, OSError) as error:
                if not tries_left or not _is_port_taken(error):
                    raise
                self._thread.run(self._close())
                self._nodes = self._new_nodes()
            else:
                return

    def _block(self, links: list[Link]) -> None:
        self._cut.update(links)
        self._obey({"links": links, "shape": {"hold": True}})

    def _obey(self, command: dict[str, Any]) -> None:
        assert self._relay is not None, "the cluster is not running: use it in a `with` block"
        self._thread.run(self._relay.obey(command))

    async def _start(self, *node_ids: str) -> None:
        # On this thread, since the kernel kills a node when the thread that started it ends.
        self._nodes.start(*node_ids)
        await self._nodes.serving(*node_ids)

    async def _open_relay(self) -> None:
        certificates = self._nodes.certificates
        self._relay = Relay(tls={name: certificates.node(name) for name in self.node_ids if certificates})
        for node in self._nodes:
            await self._relay.serve(node.node_id, node.addresses.relay, node.peer_address)
        if self._proxy is not None:
            await self._proxy.open()

    async def _close(self) -> None:
        await self._nodes.kill()
        await super()._close()
        relay, self._relay = self._relay, None
        if relay is not None:
            await relay.close()


def _put_behind_proxy(nodes: ProcessCluster) -> ClientProxy:
    """Give each node external ports, and have it advertise a proxy's addresses to their clients."""
    targets: dict[tuple[str, Port], str] = {}
    for node in nodes:
        name, own = node.node_id, node.addresses
        targets[name, "client"], targets[name, "wire"] = (f"127.0.0.1:{port}" for port in free_ports(2))
        if own.http:
            targets[name, "http"] = own.http
        if own.kafka:
            targets[name, "kafka"] = own.kafka
    proxy = ClientProxy(targets)
    for (name, port), target in targets.items():
        address = proxy.address(name, port)
        if port in ("client", "wire"):  # the nodes forward to each other through the ordinary ports
            nodes[name].settings |= {f"{port}.external": address, f"{port}.external_listen": target}
        else:
            nodes[name].settings[f"{port}.advertised"] = address
    return proxy


def _is_port_taken(error: NodeEnded | OSError) -> bool:
    return error.lacks_port if isinstance(error, NodeEnded) else error.errno == errno.EADDRINUSE
