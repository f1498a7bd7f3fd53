"""The scenarios: one fault, on the leader or on a follower of a new cluster."""

from __future__ import annotations

import multiprocessing
import os
import random
import signal
from collections.abc import Callable
from contextlib import ExitStack, suppress
from multiprocessing.connection import Connection
from pathlib import Path

from quorumlog.local.process import end_of_log
from quorumlog.testing.cluster import LocalCluster
from tests.support.waiting import UNIT_S
from tests.system.sick_nodes.probe import STEADY_PAUSE_S, Result
from tests.system.sick_nodes.setups import SETUPS
from tests.system.sick_nodes.workload import LOAD_BYTES_PER_S, Plan, serve


def _one_way(cluster: LocalCluster, node: str, seed: int) -> None:
    """With an odd seed, the follower still hears the leader, which is harder to detect than the reverse."""
    is_deaf = (node == cluster.wait_leader()) == bool(seed % 2)
    for peer in set(cluster.node_ids) - {node}:
        cluster.block_link(*((peer, node) if is_deaf else (node, peer)))


def _slow_disks(cluster: LocalCluster, _node: str, _seed: int) -> None:
    for node in cluster.node_ids:
        cluster.slow_disk(node, 0.2 * UNIT_S)
    cluster.client().transfer_leadership()  # every node saves a term and a vote


FAULTS: dict[str, Callable[[LocalCluster, str, int], None]] = {
    "full-disk": lambda cluster, node, _: cluster.fill_disk(node),
    "slow-disk": lambda cluster, node, _: cluster.slow_disk(node, 1.5 * UNIT_S),
    "slow-link": lambda cluster, node, _: cluster.slow_link(node, bytes_per_s=LOAD_BYTES_PER_S / 2),
    "cut-off": lambda cluster, node, _: cluster.isolate(node),
    "one-way": _one_way,
    "frozen": lambda cluster, node, _: cluster.pause(node),
    "removed": lambda cluster, node, _: cluster.remove(node),
}
SCENARIOS = [f"{fault}-{role}" for fault in FAULTS for role in ("leader", "follower")]
FAULTS["slow-disks"] = _slow_disks
SCENARIOS.append("slow-disks-all")
# The node is healthy, but the clients have lost their path to it.
CLIENT_FAULTS = {
    "unreachable": lambda cluster, node, _: cluster.cut_clients(node),
    "resetting": lambda cluster, node, _: cluster.cut_clients(node, reset=True),
}
FAULTS |= CLIENT_FAULTS
SCENARIOS += [f"{fault}-leader" for fault in CLIENT_FAULTS]


def is_possible(setup: str, scenario: str) -> bool:
    """A balancer and a login port do not pass through the cluster's proxy."""
    return scenario.rpartition("-")[0] not in CLIENT_FAULTS or setup in ("direct", "forked")


def run(setup: str, scenario: str, directory: Path, seed: int, pause_s_max: float) -> list[Result]:
    """Return the result of each client. The logs of the nodes and the clients stay in `directory`."""
    fault, _, role = scenario.rpartition("-")
    with ExitStack() as stack, SETUPS[setup](directory, stack, proxied=fault in CLIENT_FAULTS) as cluster:
        cluster.wait_caught_up()
        leader = cluster.wait_leader()
        followers = sorted(set(cluster.node_ids) - {leader})
        sick = leader if role == "leader" else random.Random(seed).choice(followers)
        nodes = sorted(cluster.node_ids, key=lambda node: node != sick)
        log = directory / f"clients-beside-{sick}.log"
        # With all disks slow, a commit takes two fsyncs, and a step of the Kafka client six commits.
        steady_pause_s = STEADY_PAUSE_S * (3 if role == "all" else 1)
        plan = Plan(
            access=cluster.open_access(nodes),
            servers=[cluster.address(node) for node in nodes],
            tls=cluster.tls,
            http_address=cluster.http_address(sick),
            is_frozen=fault == "frozen" or fault in CLIENT_FAULTS,
            seed=seed,
            pause_s_max=pause_s_max,
            steady_pause_s=steady_pause_s,
            log=log,
        )
        pipe, child_pipe = multiprocessing.Pipe()
        clients = multiprocessing.get_context("spawn").Process(target=serve, args=(plan, child_pipe))
        with child_pipe:
            clients.start()
        try:
            if failed := _receive(pipe, log):
                return [
                    Result(each.kind, f"{each.variant}, before the fault", 0, each.problems)
                    for each in failed
                ]
            if cluster.wait_leader() != leader:  # a busy machine can cause an election
                cluster.client().transfer_leadership(leader)
            cluster.before_fault()
            FAULTS[fault](cluster, sick, seed)
            pipe.send(None)
            return _receive(pipe, log)
        finally:
            assert clients.pid is not None
            with suppress(ProcessLookupError):
                os.killpg(clients.pid, signal.SIGKILL)  # with its children
            clients.kill()
            clients.join()
            pipe.close()


def _receive(pipe: Connection, log: Path) -> list[Result]:
    with suppress(EOFError):
        if pipe.poll(180 * UNIT_S):
            return list(pipe.recv())
    raise AssertionError(f"the clients did not report; {end_of_log(log)}")


def failures(results: list[Result]) -> list[str]:
    """Return a line for each client that failed."""
    return sorted(
        f"{each.kind} ({each.variant}): " + "; ".join(map(": ".join, each.problems.items()))
        for each in results
        if each.problems
    )
