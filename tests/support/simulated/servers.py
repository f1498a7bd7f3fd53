"""Servers: simulated nodes that are assembled, started and stopped by the product's own code."""

import time
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import patch

from quorumlog.embedded.listener import LocalListener
from quorumlog.node import assembly
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.data_directory import open_directory
from quorumlog.node.config.node_config import build, known
from quorumlog.node.kafka.listener import KafkaListener
from quorumlog.node.peers.pipeline_server import PipelineServer
from quorumlog.node.requests.response_budget import ResponseBudget
from quorumlog.storage.log import Log, LogOptions
from tests.explore.simulation.api import METHODS, Channels
from tests.explore.simulation.cluster import Cluster
from tests.explore.simulation.history import History
from tests.explore.simulation.network import PORT
from tests.explore.simulation.node import CLIENT_PORT, DATA, Node, Process

KAFKA_PORT = 9092
_EPOCH_S = 1_800_000_000.0
_DEFAULTS = {"log.segment_bytes": "256KiB"}  # a simulated disk keeps two copies of each file in memory
_RESERVE_BYTES = 64 << 10


class _EntryHistory(History):
    """Checks terms, votes, and that all nodes apply the same entries. What records mean is up to the test."""

    def _first_applied(self, node, frame, results, time_ms):
        self.last_index = self.last_index or frame.index - 1  # a restored log begins late
        super()._first_applied(node, frame, results, time_ms)

    def _take_commands(self, frame, results):
        pass


class _Listener(LocalListener):
    """Stands for all network listeners of a node."""

    def __init__(self, process):
        super().__init__(process.config.client.advertised)
        self._process = process

    def listeners(self, raft_group, services, statuses):
        process, config = self._process, self._process.config
        process.services = services
        memory, limits = services.admission.memory, config.limits
        process.pipelines = PipelineServer(services.runner, memory, limits.concurrent_calls)
        if config.kafka is not None:
            budget = ResponseBudget(limits.write_timeout_s, lambda _peer: None, raft_group.sizes.responses)
            unready = statuses.unready_peers
            process.kafka = KafkaListener(config, raft_group, services, budget, None, None, unready)
        return super().listeners(raft_group, services, statuses)

    def drain(self):
        self._process.pipelines.drain()

    async def stop(self, grace_s):
        await self._process.pipelines.wait_drained(min(grace_s, 1.0))


class _Call:
    """A simulated call, with what the node's runner needs of a listener's."""

    is_resent = False
    owner = "192.0.2.1:40000"  # for quotas, all programs run on one host

    def __init__(self, runner, call):
        self._runner, self._call = runner, call

    def __getattr__(self, name):
        return getattr(self._call, name)

    def admit(self, method, _request):
        self._runner.admit(method=method)

    async def refuse(self, refused):
        raise Refusal.of(refused)

    async def respond(self, _response):
        """The response is the result of the handler."""

    def close(self):
        """It holds no resources."""

    def end_retries(self):
        """Only gRPC's channels repeat calls by themselves."""


class _Process(Process):
    is_serving = False

    def _raft_config(self, node, directory):
        self.config = node.cluster.config_of(node.name)
        address = self.config.client.advertised
        return assembly.raft_config_of(self.config, directory, address, None, has_peers=True)

    def _serve(self, cluster):
        self._listener = _Listener(self)
        stand_ins = {
            "Channels": lambda _credentials: Channels(cluster.calls, self.loop),
            "Host": lambda *_: SimpleNamespace(describe=_describe_host),
        }
        parts = self._listener, cluster.keyring, self.consensus, self.machine, self.log
        with patch.multiple(assembly, **stand_ins):
            self._node = assembly._assemble(self.config, *parts, None)

    def handler(self, label):
        if label == "Check":
            return lambda raw, _call: self._listener._check_health(raw)
        runner = self.services.runner
        return lambda raw, call: runner.run(METHODS[label], raw, _Call(runner, call))

    async def start(self):
        await self._node.start()
        if self.kafka is not None:
            await self.kafka.serve()
        self._node.watch_loop()
        self.is_serving = True

    async def stop(self):
        await self._node.stop()


def _describe_host(status):
    status.clock_ms = time.time_ns() // 1_000_000


class Server(Node):
    """A node, with what ClusterObserver needs of a process."""

    process_class = _Process

    @property
    def node_id(self):
        return self.name

    @property
    def client_address(self):
        return f"{self.name}:{CLIENT_PORT}"

    @property
    def is_running(self):
        return self.running

    @property
    def is_paused(self):
        return self.loop.paused_until > self.cluster.events.now

    def check(self):
        """A node that exits without a reason fails the run by itself."""


def _accept(disk, config, options):
    """Do what `quorumlog accept-directory` does after a move."""
    directory = open_directory(DATA, config.node_id, config.cluster, disk)
    with closing(Log.open(directory.group, directory.log_identity(config.cluster_id), disk, options)) as log:
        directory.open_hard_state(log, refuse_copies=False)
        directory.accept(log)


class Servers(Cluster):
    """The nodes, the network and the disks. `settings` has dotted keys, as for a LocalCluster."""

    history_class = _EntryHistory
    checks_lateness = False  # the random runs do that
    tls = None

    def __init__(self, count, seed, settings, *, kafka):
        super().__init__(count, seed)
        self.events.epoch_s = _EPOCH_S
        self._settings, self._has_kafka = _DEFAULTS | settings, kafka
        log = self.config_of("n1").log
        self.log_options = LogOptions(
            segment_bytes=log.segment_bytes, segment_entries=log.segment_entries, reserve_bytes=_RESERVE_BYTES
        )

    def __iter__(self):
        return iter(self.nodes.values())

    def __len__(self):
        return len(self.nodes)

    def __getitem__(self, node_id):
        return self.nodes[node_id]

    @property
    def servers(self):
        return [node.client_address for node in self]

    def make_node(self, name):
        return Server(self, name)

    def load(self, directory):
        """Begin another history, in which each node's disk has the files of `directory/NODE_ID`."""
        for node in self:
            node.wipe()
            root = directory / node.name
            for file in sorted(each for each in root.rglob("*") if each.is_file()):
                node.disk.make_directory((path := DATA / file.relative_to(root)).parent)
                node.disk.open(path, create=True).pwritev([file.read_bytes()], 0)
            _accept(node.disk, self.config_of(node.name), self.log_options)
            node.disk = node.disk.copy()  # all of it is durable
        self.history = _EntryHistory(self)

    def config_of(self, name):
        own = {
            "cluster": "simulated",
            "node_id": name,
            "data": "/simulated",
            "peers": [f"{each}={each}:{PORT}" for each in self.names],
            "client.listen": f"{name}:{CLIENT_PORT}",
            "peer.listen": f"{name}:{PORT}",
            "insecure_plaintext": True,
        }
        if self._has_kafka:
            own["kafka.listen"] = f"{name}:{KAFKA_PORT}"
        return build(known(own | self._settings, "settings"))
