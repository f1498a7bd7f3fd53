"""SimulatedCluster: the faults of a LocalCluster, on simulated nodes."""

import logging
import math
from collections import defaultdict, deque
from unittest.mock import patch

from quorumlog.backup.restorer import restore
from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from quorumlog.testing import base
from quorumlog.testing.base import LOG_LINES, Cluster, check_slowness
from tests.explore.simulation.api import SILENCE_S
from tests.explore.simulation.events import get_running
from tests.explore.simulation.network import PORT, NodeLoop
from tests.support.simulated.runtime import Runtime
from tests.support.simulated.servers import KAFKA_PORT, Servers
from tests.support.simulated_disk import UNLIMITED

# A filter for warnings: a node is killed amid its work, before some of its coroutines have begun.
KILLED_COROUTINES = "ignore:coroutine .* was never awaited:RuntimeWarning"


class SimulatedCluster(Cluster):
    """See the package, and LocalCluster for the methods. `level` is the newest feature level of its nodes.

    Unlike a LocalCluster, it needs no proxy for the faults between programs and nodes, and it can also cut a
    node's power. run() runs an asynchronous test, and `node(node_id)` shows the parts of a node.
    """

    def __init__(self, count=3, *, seed=0, settings=None, kafka=False, level=NEWEST_LEVEL):
        self._nodes = Servers(count, seed, dict(settings or {}), kafka=kafka)
        for node in self._nodes:
            node.newest_level = level
        self._runtime, self._logs = Runtime(self._nodes), _NodeLogs()
        with patch.object(base, "LoopThread", self._runtime.new_thread):
            super().__init__()
        self._has_kafka = kafka

    def __enter__(self):
        self._runtime.__enter__()
        logging.getLogger("quorumlog").addHandler(self._logs)
        try:
            self.start()
            self._form()
        except BaseException as error:
            self.__exit__(type(error), error, None)
            raise
        return self

    def _form(self):
        with self._runtime.spared():
            observer = self._observing()
        self._thread.run(observer.formed())

    def __exit__(self, kind, error, trace):
        try:
            if self._nodes.violation is None and kind is None:
                self._end()
        finally:
            logging.getLogger("quorumlog").removeHandler(self._logs)
            self._runtime.__exit__()

    def run(self, coroutine):
        """Run a coroutine in virtual time, and return its result."""
        return self._runtime.run(coroutine)

    def begin(self, coroutine):
        """Start a coroutine as another program, which continues while the test blocks. Return its task."""
        loop = self._runtime.new_loop()
        with loop.running():
            return loop.create_task(coroutine)

    def spared(self):
        """Exempt the clients that are created in this block from the faults between programs and nodes."""
        return self._runtime.spared()

    def node(self, node_id):
        self._check_nodes(node_id)
        return self._nodes[node_id]

    @property
    def digest(self):
        """Sums up all events so far. Two runs with one seed have the same."""
        return self._nodes.events.digest

    def followers(self):
        """Return the ids of the nodes that do not lead, once there is a leader."""
        return sorted(set(self.node_ids) - {self.wait_leader()})

    def _own_address(self, node_id, port):
        return f"{node_id}:{KAFKA_PORT}" if port == "kafka" and self._has_kafka else ""

    def _end_of_log(self, node_id):
        return "\n".join(self._logs.lines[node_id])

    def _repair(self):
        self.heal()
        for node_id in self.node_ids:
            self.repair_disk(node_id)
            self.resume(node_id)
        self._close_clients()
        self.start()
        self.wait_leader()
        for node_id in sorted(self._observing().removed):
            self.rejoin(node_id)

    # Processes.

    def start(self, *node_ids):
        nodes = [self.node(each) for each in node_ids or self.node_ids]
        for node in nodes:
            assert node.running or node.start(), f"{node.name} has exited with {node.exit_code}"
        self._runtime.block(lambda: all(node.process is None or node.process.is_serving for node in nodes))

    def kill(self, node_id, *, power_loss=False):
        if (node := self.node(node_id)).running:
            node.kill(power_loss=power_loss)

    def stop(self, node_id):
        if (node := self.node(node_id)).running:
            self.resume(node_id)
            node.stop()
            self._runtime.block(lambda: not node.running)

    def pause(self, node_id):
        self.node(node_id).pause(math.inf)
        self._give_up_on(self.node(node_id).loop)

    def _give_up_on(self, loop):
        """Break the calls of a silent node, as the keepalive of a real connection does."""
        if loop.paused_until == math.inf and not loop.dead:
            calls, events = self._nodes.calls, self._nodes.events
            silent = list(calls.open_at(loop.node))
            events.after(SILENCE_S, self._break, loop, silent)

    def _break(self, loop, silent):
        if loop.paused_until == math.inf:
            for call in silent:
                call.broken()
                loop.call_soon(call._hang_up)
        self._give_up_on(loop)

    def resume(self, node_id):
        self._nodes.events.resume(self.node(node_id).loop)

    def remove(self, node_id):
        self._check_nodes(node_id)
        self._thread.run(self._observing().client.remove_member(node_id))
        self._observing().removed.add(node_id)

    def rejoin(self, node_id):
        self.node(node_id).wipe()
        self.start(node_id)
        self._thread.run(self._observing().client.add_member(node_id, f"{node_id}:{PORT}"))
        self._observing().removed.remove(node_id)

    def restore(self, backup, target, directory):
        """Replace the disks of all nodes with a backup, by way of real directories, and start them."""
        for node in self._nodes:
            restore(backup, target, directory / node.name, node.name, backup.cluster, lambda *_: None)
        self._thread.run(self._close())  # the observer knows the old cluster's id
        self._nodes.load(directory)
        self.start()
        self._form()

    # Between nodes.

    def partition(self, *groups):
        links, network = self._links_between(groups), self._nodes.network
        self._cut_only(links)
        network.unblock([each for each in self._nodes.blocked if each not in links])
        network.block(links)
        network.slow.clear()
        network.lag.clear()

    def isolate(self, node_id):
        self._block(self._links_of(node_id))

    def block_link(self, source, target):
        self._check_nodes(source, target)
        self._block([(source, target)])

    def _block(self, links):
        self._cut.update(links)
        self._nodes.block(links)

    def slow_link(self, node_id, delay_s=0.0, *, bytes_per_s=math.inf):
        check_slowness("slow_link", delay_s, bytes_per_s)
        self._nodes.network.slow |= dict.fromkeys(self._links_of(node_id), bytes_per_s)
        self._nodes.network.lag[node_id] = delay_s, delay_s

    # Between programs and nodes.

    def cut_clients(self, *node_ids, reset=False):
        calls = self._nodes.calls
        for node in map(self.node, node_ids or self.node_ids):
            (calls.resetting if reset else calls.cut).add(node.name)
            for call in calls.of_programs_at(node):
                if reset:
                    call.broken()
                else:
                    call.sever()
                self._nodes.events.at(call.now + (0 if reset else SILENCE_S), node.loop, call._hang_up)

    def slow_clients(self, *node_ids, delay_s=0.0, bytes_per_s=math.inf):
        self._check_nodes(*node_ids)
        check_slowness("slow_clients", delay_s, bytes_per_s)
        self._nodes.calls.slow |= dict.fromkeys(node_ids or self.node_ids, (delay_s, bytes_per_s))

    def lose_responses(self, *node_ids):
        self._check_nodes(*node_ids)
        self._nodes.calls.unheard.update(node_ids or self.node_ids)

    def _heal_clients(self):
        self._nodes.calls.heal()

    # Disks.

    def fill_disk(self, node_id):
        disk = self.node(node_id).disk
        disk.capacity = disk.used()

    def slow_disk(self, node_id, delay_s=1.0):
        node = self.node(node_id)
        if delay_s == math.inf:
            node.hung_work = node.hung_work or []
        else:
            node.disk_delay = delay_s, delay_s

    def repair_disk(self, node_id):
        node = self.node(node_id)
        hung, node.hung_work = node.hung_work or (), None
        node.disk.capacity, node.disk_delay = UNLIMITED, None
        for submit in hung:
            submit()


class _NodeLogs(logging.Handler):
    """Keeps the end of each node's log."""

    def __init__(self):
        super().__init__()
        self.lines = defaultdict(lambda: deque(maxlen=LOG_LINES))

    def emit(self, record):
        if isinstance(loop := get_running(), NodeLoop):
            self.lines[loop.node.name].append(f"{loop.time():.3f} {record.levelname} {self.format(record)}")
