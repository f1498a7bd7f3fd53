"""`quorumlog generate prometheus | alerts | grafana`: monitoring configuration."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from pathlib import Path

import click

from quorumlog.client.admin.describe import NodeStatus
from quorumlog.command.shell.common_options import CONFIRMATION, CONNECTION
from quorumlog.command.shell.completions import complete_directories
from quorumlog.command.shell.confirmation import declined
from quorumlog.command.shell.connection import client_of, tls_of
from quorumlog.command.shell.numbers import whole
from quorumlog.command.shell.parser import Argument, Group, OneOf, Options, command
from quorumlog.command.terminal.output import print_info, print_result, print_stderr

_FASTER_MAX = 1_000
_NAMES = ("overview", "node", "topics", "groups")  # of dashboards.py, which loads only when needed

_OUTPUT = (
    click.Option(
        ["-o", "--output"],
        metavar="DIR",
        shell_complete=complete_directories,
        help="write to this directory (default: stdout)",
    ),
    *CONFIRMATION,
)


@command(
    "prometheus",
    "write a Prometheus configuration that scrapes this cluster",
    _OUTPUT,
    CONNECTION,
    example=(
        "quorumlog generate prometheus > prometheus.yml",
        "quorumlog generate prometheus --alertmanager localhost:9093 -o monitoring",
    ),
)
@click.option("--alertmanager", default="", metavar="HOST:PORT", help="address of Alertmanager")
@click.option(
    "--interval",
    type=whole(1, 3600),
    default="15",
    metavar="SECONDS",
    help="scrape interval (default: 15)",
)
async def prometheus(options: Options) -> int:
    """Write a Prometheus configuration that scrapes the nodes of this cluster.

    With TLS, Prometheus uses the same client certificate as this command. It loads rules from *.rules.yml in
    the directory of the configuration.
    """
    from quorumlog.command.generate.scraping import NAME, Scraping, TlsFiles, prometheus_file

    async with client_of(options) as client:
        status = await client.status()
    nodes = {node.node_id: node.http_address for node in status.nodes if node.http_address}
    if not nodes:
        print_stderr("error: no reachable node serves metrics\nhint: set http.listen on each node")
        return 1
    for node in status.nodes:
        if not node.http_address:
            print_info(f"note: {node.node_id} is omitted: {_why_left_out(node)}")
    tls = tls_of(options)
    if tls is not None and not tls.cert:
        print_stderr("error: Prometheus needs a client certificate\nhint: use --cert and --cert-key")
        return 1
    files = TlsFiles(*map(os.path.abspath, (tls.ca, tls.cert, tls.key))) if tls is not None else None
    scraping = Scraping(status.cluster, nodes, files, f"{options.interval}s", options.alertmanager)
    return _write(options, {NAME: prometheus_file(scraping)})


def _why_left_out(node: NodeStatus) -> str:
    return "http.listen is not set" if node.reachable else f"unreachable ({node.error})"


@command(
    "alerts",
    "",
    _OUTPUT,
    example=(
        "quorumlog generate alerts -o monitoring",
        "quorumlog generate alerts --runbooks https://wiki.example/runbooks",
    ),
)
@click.option(
    "--runbooks",
    default="",
    metavar="URL",
    help="URL of your copy of docs/reference/runbooks.md, for links in alerts",
)
@click.option(
    "--faster",
    type=whole(1, _FASTER_MAX),
    default="1",
    metavar="N",
    help="divide the durations in the alert rules by N, so that they fire sooner in tests",
)
def alerts(options: Options) -> int:
    """Write the alerting and recording rules for Prometheus."""
    from quorumlog.command.generate.alerts import NAME, rule_file

    return _write(options, {NAME: rule_file(options.runbooks, options.faster)})


@command(
    "grafana",
    "",
    _OUTPUT,
    example=(
        "quorumlog generate grafana overview > overview.json",
        "quorumlog generate grafana -o dashboards",
    ),
)
@click.argument(
    "dashboard",
    cls=Argument,
    required=False,
    type=OneOf(_NAMES),
    metavar="DASHBOARD",
    about=f"{', '.join(_NAMES)} (default: all, which needs --output)",
)
def grafana(options: Options) -> int:
    """Write Grafana dashboards."""
    if options.dashboard is None and options.output is None:
        raise click.UsageError(f"expected --output, or one of {', '.join(_NAMES)}")
    names = _NAMES if options.dashboard is None else (options.dashboard,)
    return _write(options, dashboard_files(names))


def dashboard_files(names: tuple[str, ...] = _NAMES) -> Mapping[str, str]:
    """Return the dashboards as text, by file name."""
    from quorumlog.command.generate.dashboards import DASHBOARDS

    return {f"{name}.json": json.dumps(DASHBOARDS[name], indent=2) + "\n" for name in names}


def _write(options: Options, files: Mapping[str, str]) -> int:
    """Print the files, or write them; ask before overwriting one that differs."""
    if options.output is None:
        print_result("".join(files.values()), end="")
        return 0
    directory = Path(options.output)
    for name, text in files.items():
        path = directory / name
        if path.exists() and path.read_text(errors="replace") != text:
            refused = declined(options, f"replacing {path}", f"replace {path}")
            if refused is not None:
                return refused
    directory.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (directory / name).write_text(text)
        print_result(str(directory / name))
    return 0


generate = Group(
    "generate",
    "Generate Prometheus configuration and Grafana dashboards.",
    prometheus,
    alerts,
    grafana,
)
