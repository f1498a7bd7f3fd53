"""A target of local processes; a proxy between the peers makes their network bad. Needs no root.

A leader that is cut off from its peers still hears the clients: what it answers then is what counts. With
`proxied`, the workers reach the nodes through the cluster's proxy, for the faults of plan.CLIENTS. With root,
n3 keeps its data on a small file system that can be filled.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from pathlib import Path

from tests.explore.chaos import plan, store
from tests.explore.chaos.proxy import Link, Proxy
from tests.explore.chaos.target import Target, possible, settings
from tests.support.nodes import NodeCluster
from tests.support.smalldisk import SmallDisk

_IN_THIS_PROXY = (
    "packets: a stream through the proxy shows neither (tests/explore/simulation does it to messages)"
)


class Processes(Target):
    """`count` node processes under a directory."""

    name = "processes"

    def __init__(
        self,
        directory: Path,
        seed: int,
        *,
        count: int = 3,
        disk_bytes: int = 512 << 20,
        missing: Iterable[str] = (),
        tiers: bool = False,
        memory_bytes: int = 0,
        proxied: bool = False,
    ) -> None:
        own = {**settings(), **(store.SETTINGS if tiers else {})}
        self.memory_bytes = memory_bytes
        if memory_bytes:
            own["limits.memory"] = f"{memory_bytes}B"
        self._cluster = NodeCluster(
            directory, count, own, name="chaos", kafka=True, relays=True, proxied=proxied
        )
        self._tiers = tiers
        self._running = ExitStack()
        addresses = {node.node_id: node.addresses for node in self._cluster}
        self._proxy = Proxy({node: (each.relay, each.peer) for node, each in addresses.items()}, seed)
        self.nodes = list(addresses)
        self.servers = {node: each.client for node, each in addresses.items()}
        self.load_servers = {node: self._cluster.address(node) for node in addresses}
        self.kafka = {node: self._cluster.kafka_address(node) for node in addresses}
        self.peers = {node: each.relay for node, each in addresses.items()}
        self.observer = self._cluster.observer
        self.missing = dict.fromkeys(plan.REORDERS, _IN_THIS_PROXY)
        if not proxied:
            self.missing |= dict.fromkeys(plan.CLIENTS, "the clients reach the nodes directly")
        if not tiers:
            self.missing |= dict.fromkeys(plan.STORES, "tiering is off: it needs SeaweedFS's `weed` on PATH")
        self.small_disk = ""
        self._disk: SmallDisk | None = None
        if os.geteuid() == 0 and SmallDisk.works():
            self.small_disk = self.nodes[-1]
            self._disk = SmallDisk(self._cluster[self.small_disk].data, disk_bytes)
        else:
            self.missing |= dict.fromkeys(plan.DISKS, "mounting a small file system needs root")
        self.kinds = tuple(kind for kind in possible(self.missing) if kind not in set(missing))

    def __enter__(self) -> Processes:
        with ExitStack() as starting:
            if self._tiers:
                self.store = starting.enter_context(store.running())
            if self._disk is not None:
                starting.enter_context(self._disk)
            starting.enter_context(self._cluster)
            starting.enter_context(self._proxy)
            self._cluster.start()
            self._running = starting.pop_all()
        return self

    def __exit__(self, *error: object) -> None:
        self._running.close()

    def kill(self, nodes: Iterable[str]) -> None:
        if names := [node for node in nodes if self._cluster[node].is_running]:
            self._note_peaks(names)
            self._cluster.kill_all(*names)

    def stop(self, nodes: Iterable[str]) -> None:
        if names := [node for node in nodes if self._cluster[node].is_running]:
            self._note_peaks(names)
            self._cluster.stop(*names)

    def _note_peaks(self, nodes: Iterable[str]) -> None:
        for node in nodes:
            with suppress(FileNotFoundError):  # only Linux has it
                status = Path(f"/proc/{self._cluster[node].pid}/status").read_text()
                if peak := re.search(r"VmHWM:\s*(\d+) kB", status):
                    self.peak_bytes = max(self.peak_bytes, int(peak[1]) << 10)

    def start(self, nodes: Iterable[str]) -> None:
        names = [node for node in nodes if not self._cluster[node].is_running]
        if names:
            self._cluster.start(*names)

    def pause(self, nodes: Iterable[str]) -> None:
        for node in nodes:
            if self._cluster[node].is_running:
                self._cluster[node].pause()

    def resume(self, nodes: Iterable[str]) -> None:
        for node in nodes:
            if self._cluster[node].is_running:
                self._cluster[node].resume()

    def ended(self) -> dict[str, int]:
        return {node.node_id: node.wait_for_exit() for node in self._cluster if not node.is_running}

    def disconnect(self, node: str) -> None:
        self._proxy.cut(self._of(node), refuse=True)

    def reconnect(self, node: str) -> None:
        self._proxy.heal()

    def _of(self, node: str) -> list[Link]:
        return [link for link in self.links() if node in link]

    def drop(self, links: Iterable[Link]) -> None:
        self._proxy.shape(links, hold=True)

    def degrade(self, kind: str, strength: float, links: Iterable[Link]) -> str:
        # From a neighbouring town to another continent; from a good line to a bad one.
        shapes = {
            "delay": {"delay_s": round(0.005 + 0.15 * strength, 3)},
            "jitter": {"delay_s": 0.005, "jitter_s": round(0.01 + 0.2 * strength, 3)},
            "loss": {"stall": round(0.01 + 0.29 * strength, 2)},
            "slow_follower_link": {"rate": round(1_000_000 - 900_000 * strength)},
        }
        self._proxy.shape(links, **shapes[kind])
        return str(shapes[kind])

    def heal_network(self) -> None:
        self._proxy.heal()
        self._cluster._heal_clients()

    @property
    def client_faults(self):
        return self._cluster

    def fill_disk(self) -> None:
        assert self._disk is not None, "fill_disk is missing here"
        self._disk.fill()

    def free_disk(self) -> None:
        assert self._disk is not None, "fill_disk is missing here"
        self._disk.free()

    def disk(self, node: str) -> Path:
        return self._cluster[node].data

    def data(self) -> dict[str, Path]:
        return {node.node_id: node.data for node in self._cluster}

    def log_text(self, node: str) -> str:
        return self._cluster[node].log_text()
