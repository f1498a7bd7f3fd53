"""`quorumlog certs`: a development CA, and certificates for nodes and clients."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click
import tomli_w

from quorumlog.command.shell.common_options import OUTPUT
from quorumlog.command.shell.completions import complete_directories
from quorumlog.command.shell.numbers import real
from quorumlog.command.shell.parser import Argument, Group, OneOf, Options, command
from quorumlog.command.terminal.output import print_info, print_structured

if TYPE_CHECKING:
    from quorumlog.local.authority import Authority, CertificateFiles

_ROLES = ("produce", "consume", "admin", "redact", "describe")  # those of proto/identity.py
_ALL = "all"
_DAYS_MAX = 100_000.0


def _files(days: int) -> tuple[click.Option, ...]:
    """Return the --directory and --days options, which all `certs` commands share."""
    return (
        click.Option(
            ["-d", "--directory"],
            default="certs",
            metavar="DIR",
            shell_complete=complete_directories,
            help="directory of the certificate authority (default: certs)",
        ),
        click.Option(
            ["--days"], type=real(_DAYS_MAX), default=days, help=f"validity in days (default: {days})"
        ),
    )


_OUT = (
    click.Option(
        ["--out"],
        metavar="DIR",
        shell_complete=complete_directories,
        help="directory for the new files (default: the CA's directory)",
    ),
)


@command(
    "init",
    "create a certificate authority (CA)",
    _files(3650),
    OUTPUT,
    example="quorumlog certs init --cluster prod",
)
@click.option(
    "--cluster", default="quorumlog", metavar="NAME", help="name of the cluster (default: quorumlog)"
)
def init(options: Options) -> int:
    """Create a certificate authority (CA) for one cluster.

    Only the owner can read the files. Existing files are never overwritten.
    """
    from quorumlog.local.authority import make_authority

    directory = Path(options.directory)
    made = make_authority(directory, options.cluster, days=options.days)
    _say(options, made)
    if options.output in ("text", "wide"):
        print_info(
            f"keep {made.key} secret, and never copy it to a node: it can sign certificates\n"
            f"next: quorumlog certs node n1 HOST... --directory {options.directory}"
        )
    return 0


@command(
    "node",
    "create a node's certificate",
    _files(365),
    OUTPUT,
    _OUT,
    example="quorumlog certs node n1 n1.example 10.0.0.1",
)
@click.argument("node_id", cls=Argument, metavar="NODE", about="the node_id in the node's configuration")
@click.argument(
    "hosts",
    cls=Argument,
    metavar="HOST",
    nargs=-1,
    required=True,
    about="host names and IP addresses that peers and clients use for the node, without ports",
)
def node(options: Options) -> int:
    """Create a node's certificate.

    Only the owner can read the files. Existing files are never overwritten.
    """
    authority = _authority(options)
    made = authority.make_node(options.node_id, options.hosts, days=options.days)
    _say(options, made)
    if options.output in ("text", "wide"):
        print_info(f"\nadd to the configuration of node {options.node_id} of cluster {authority.cluster}:\n")
        files = {"certificate": made.certificate, "key": made.key, "authority": authority.certificate_file}
        print(tomli_w.dumps({"tls": {name: str(path.absolute()) for name, path in files.items()}}), end="")
    return 0


@command(
    "client",
    "create a client's certificate",
    _files(365),
    OUTPUT,
    _OUT,
    example="quorumlog certs client billing --role consume",
)
@click.argument("name", cls=Argument, metavar="NAME", about="client name, as used for access control")
@click.option(
    "--role",
    "roles",
    multiple=True,
    type=OneOf((*_ROLES, _ALL)),
    help="role of the client if the cluster has no grants; required, and may be repeated",
)
def client(options: Options) -> int:
    """Create a client's certificate, which names the client and its roles.

    Only the owner can read the files. Existing files are never overwritten.
    """
    if not options.roles:
        choices = f"{', '.join(_ROLES)}; --role {_ALL} may read, write and delete everything"
        raise click.UsageError(f"specify what the client may do with --role: {choices}")
    roles = _ROLES if _ALL in options.roles else options.roles
    authority = _authority(options)
    made = authority.make_client(options.name, roles, days=options.days)
    _say(options, made)
    if options.output in ("text", "wide"):
        print_info("\nto use the certificate with the CLI:\n")
        print(
            f"export QUORUMLOG_CA={authority.certificate_file.absolute()}\n"
            f"export QUORUMLOG_CERT={made.certificate.absolute()}\n"
            f"export QUORUMLOG_CERT_KEY={made.key.absolute()}"
        )
        print_info("\nif the nodes use a grants file, add this to it:\n")
        quoted = ", ".join(f'"{role}"' for role in roles)
        print(f'[[grant]]\nclients = ["{options.name}"]\nroles = [{quoted}]')
    return 0


def _authority(options: Options) -> Authority:
    from quorumlog.local.authority import Authority

    return Authority(Path(options.directory), Path(options.out) if options.out else None)


def _say(options: Options, made: CertificateFiles) -> None:
    value = {"certificate": str(made.certificate), "key": str(made.key), "expires": made.expires.isoformat()}
    if not print_structured(value, options.output):
        print_info(f"{made.certificate}, {made.key}: valid until {made.expires:%Y-%m-%d %H:%M} UTC")


certs = Group(
    "certs",
    "Create TLS certificates, and a development CA that signs them.",
    init,
    node,
    client,
)
