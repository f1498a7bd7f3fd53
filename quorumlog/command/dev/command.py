"""`quorumlog dev start | status | stop | purge`: a background cluster for development."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from quorumlog.command.shell.common_options import CONFIRMATION, OUTPUT
from quorumlog.command.shell.completions import complete_directories
from quorumlog.command.shell.confirmation import declined
from quorumlog.command.shell.help_page import examples
from quorumlog.command.shell.numbers import first_port, node_count
from quorumlog.command.shell.parser import Group, Options, command

if TYPE_CHECKING:
    from quorumlog.command.dev.cluster import DevCluster

_ABOUT = """\
Run a cluster on this machine in the background, for development.

It keeps running when you close the terminal. `start` creates the profile `dev`, so that other commands find
the cluster without an address.
"""


_DIRECTORY = (
    click.Option(
        ["-d", "--directory"],
        metavar="DIR",
        shell_complete=complete_directories,
        help="data, logs and configuration (default: $XDG_STATE_HOME/quorumlog/dev)",
    ),
)


def _cluster(options: Options) -> DevCluster:
    from quorumlog.command.dev.cluster import DevCluster, default_directory

    return DevCluster(Path(options.directory) if options.directory else default_directory())


@command("start", "", _DIRECTORY, example="quorumlog dev start --nodes 1")
@click.option(
    "--nodes",
    type=node_count,
    metavar="N",
    help="number of nodes: 1, 3 or 5 (default: as last time, or 3)",
)
@click.option(
    "--port", type=first_port, metavar="PORT", help="client port of n1 (default: as last time, or 9650)"
)
@click.option(
    "--kafka/--no-kafka",
    default=None,
    help="serve Kafka clients, and auto-create their topics (default: as last time, or off)",
)
@click.option(
    "--kafka-port",
    type=first_port,
    metavar="PORT",
    help="Kafka port of n1; implies --kafka (default: as last time, or 9092)",
)
@click.option("--no-restart", is_flag=True, help="do not restart nodes that exit")
def start(options: Options) -> int:
    """Start the cluster, and wait until it is ready."""
    from quorumlog.client.base.errors import UnknownOption
    from quorumlog.command.shell.kafka_listeners import bootstrap_servers
    from quorumlog.command.shell.profile_file import load_profiles, save_profiles
    from quorumlog.command.shell.profiles import Profile
    from quorumlog.command.terminal.output import pluralize, print_info

    if options.kafka is False and options.kafka_port:
        raise UnknownOption("--kafka-port cannot be combined with --no-kafka")
    cluster = _cluster(options)
    state = cluster.start(
        options.nodes,
        options.port,
        restarts=not options.no_restart,
        kafka=options.kafka,
        kafka_port=options.kafka_port,
    )
    profiles = load_profiles().with_one("dev", Profile(servers=state.servers))
    save_profiles(profiles.using("dev") if not profiles.in_use else profiles)
    nodes = pluralize(len(state.nodes), "node")
    print_info(f"{nodes} at {state.servers}; data in {cluster.directory}")
    print_info(f"status page: http://{state.nodes[0].addresses.http}/")
    if kafka := bootstrap_servers(node.addresses for node in state.nodes):
        print_info(f"Kafka clients: {kafka}")
    if profiles.in_use not in ("", "dev"):
        print_info(f"hint: profile {profiles.in_use} is in use; to change it: quorumlog profile use dev")
    return 0


@command("status", "show the nodes", _DIRECTORY, OUTPUT, example="quorumlog dev status -o json")
def status(options: Options) -> int:
    """Show the nodes, their addresses and logs. Exit code 0: the cluster is running; 1: it is not."""
    from quorumlog.command.terminal.output import print_structured, print_table

    cluster = _cluster(options)
    state = cluster.state()
    is_running = state is not None and cluster.is_running
    nodes = [
        {
            "node": node.node_id,
            "state": "running" if is_running and node.pid else "ended",
            "clients": node.addresses.client,
            "http": node.addresses.http,
            "kafka": node.addresses.kafka,
            "pid": node.pid if is_running else 0,
            "log": str(cluster.directory / f"{node.node_id}.log"),
        }
        for node in (state.nodes if state is not None else ())
    ]
    if not print_structured(
        {"running": is_running, "directory": str(cluster.directory), "nodes": nodes}, options.output
    ):
        if not nodes:
            print(f"no cluster in {cluster.directory}; to start one: quorumlog dev start")
        else:
            print(f"{'running' if is_running else 'stopped'}; data in {cluster.directory}")
            kafka = ("kafka",) if nodes[0]["kafka"] else ()
            titles = ("node", "state", "clients", "http", *kafka, "pid", "log")
            print_table(titles, [[node[title] for title in titles] for node in nodes])
    return 0 if is_running else 1


@command("stop", "", _DIRECTORY, example="quorumlog dev stop")
def stop(options: Options) -> int:
    """Stop the cluster, and keep its data."""
    from quorumlog.command.terminal.output import print_info

    cluster = _cluster(options)
    print_info("stopped" if cluster.stop() else f"no cluster is running in {cluster.directory}")
    return 0


@command("purge", "", _DIRECTORY, CONFIRMATION, example="quorumlog dev purge --yes")
def purge(options: Options) -> int:
    """Stop the cluster, and delete its data."""
    from quorumlog.command.terminal.output import print_info

    cluster = _cluster(options)
    if cluster.state() is None:
        print_info(f"no cluster in {cluster.directory}")
        return 0
    code = declined(
        options, f"deleting the data in {cluster.directory}", f"delete all data in {cluster.directory}"
    )
    if code is not None:
        return code
    cluster.stop()
    cluster.purge()
    print_info(f"deleted {cluster.directory}")
    return 0


dev = Group(
    "dev",
    _ABOUT,
    start,
    status,
    stop,
    purge,
    epilog=examples(
        "quorumlog dev start                start three nodes",
        "quorumlog dev start --nodes 1      start one node, which is faster",
        "quorumlog dev start --kafka        serve Kafka clients at localhost:9092",
        "quorumlog dev status",
        "quorumlog dev stop                 stop, and keep the data",
        "quorumlog dev purge                stop, and delete the data",
    ),
)
