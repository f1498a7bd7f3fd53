"""`quorumlog local`: a cluster on this machine, tested with real input. See smoke.py."""

from __future__ import annotations

import click

from quorumlog.command.shell.completions import complete_directories, complete_files
from quorumlog.command.shell.connection import run
from quorumlog.command.shell.numbers import first_port, node_count
from quorumlog.command.shell.parser import Options, command


@command(
    "local",
    example=(
        "quorumlog local --directory /tmp/quorumlog",
        "quorumlog local --input app.log --once      kill the leader halfway, then stop",
        "quorumlog local --kafka                     also serve Kafka clients",
    ),
)
@click.option(
    "-d",
    "--directory",
    default="var",
    metavar="DIR",
    shell_complete=complete_directories,
    help="data, logs and configuration (default: var)",
)
@click.option(
    "-i",
    "--input",
    metavar="FILE",
    shell_complete=complete_files,
    help="file to send (default: a log file of this machine)",
)
@click.option(
    "--nodes", type=node_count, default="3", metavar="N", help="number of nodes: 1, 3 or 5 (default: 3)"
)
@click.option(
    "--once",
    is_flag=True,
    help="test a failover: kill the leader halfway through the input, print the result as JSON, and exit",
)
@click.option("--tls", is_flag=True, help="use mutual TLS, with new certificates in DIR/certs")
@click.option("--kafka", is_flag=True, help="serve Kafka clients, and create the topics that they use")
@click.option(
    "--kafka-port", type=first_port, metavar="PORT", help="Kafka port of n1; implies --kafka (default: 9092)"
)
def local(options: Options) -> int:
    """Start a cluster on this machine, and test it with real input.

    The command sends the lines of a file through one follower, reads them back from another, and compares
    them. Then the cluster keeps running until Ctrl-C.
    """
    from quorumlog.client.base.errors import UnknownOption
    from quorumlog.command.local.smoke import SmokeTest
    from quorumlog.local.addresses import KAFKA_PORT

    if options.once and options.nodes == 1:
        raise UnknownOption("--once kills the leader: it needs at least 3 nodes")

    kafka_port = options.kafka_port or (KAFKA_PORT if options.kafka else None)
    smoke_test = SmokeTest(
        options.directory,
        options.input,
        options.nodes,
        once=options.once,
        tls=options.tls,
        kafka_port=kafka_port,
    )
    return run(smoke_test.run)
