"""Starts a node on a directory, for clients in this process."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from errno import (
    EACCES,
    EDQUOT,
    EEXIST,
    ELOOP,
    ENAMETOOLONG,
    ENOENT,
    ENOSPC,
    ENOTDIR,
    EPERM,
    EROFS,
)
from functools import partial
from pathlib import Path
from typing import Final

from quorumlog.client.base import errors
from quorumlog.embedded.listener import LocalListener
from quorumlog.node.assembly import assemble, make_consensus
from quorumlog.node.base.threads import finish_in_thread
from quorumlog.node.config import node_config
from quorumlog.node.config.data_directory import DirectoryRefused, NodeDirectory, identity_of
from quorumlog.node.config.node_config import Config, ConfigError
from quorumlog.node.config.parse import Address
from quorumlog.node.machine.feature_level import UnknownEntry
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.node import Node
from quorumlog.proto.tasks import spawn
from quorumlog.raft.base.errors import EXIT_DAMAGED, EXIT_TOO_OLD, CorruptHardState
from quorumlog.raft.consensus import Consensus
from quorumlog.storage.errors import CannotOpen, Corrupt, Locked, StorageError
from quorumlog.storage.errors import NoSpace as StorageNoSpace
from quorumlog.storage.log import Log

CLUSTER = "quorumlog"
NODE_ID = "n1"

# A placeholder address. Nothing listens there, but nodes and clients identify each other by address.
ADDRESS = Address("in-process", 1)
# The settings of `quorumlog serve` that do not apply to an embedded log.
_NOT_HERE = (
    "client.",
    "http.",
    "kafka.",
    "tls.",
    "insecure_plaintext",
    "peers",
    "authorization.",
    "logging.",
    "cluster",
    "node_id",
    "data",
)

# The errors that concern the path rather than the disk.
_BY_ERRNO: Final[Mapping[int, type[errors.QuorumlogError]]] = {
    **dict.fromkeys(
        (ENOTDIR, EEXIST, ENOENT, EACCES, EPERM, EROFS, ELOOP, ENAMETOOLONG), errors.DirectoryRefused
    ),
    **dict.fromkeys((ENOSPC, EDQUOT), errors.NoSpace),
}


async def start(
    path: Path, node_id: str | None, cluster: str | None, settings: Mapping[str, object]
) -> tuple[Node, LocalListener]:
    """Open or create the directory and start a node on it. The node is the leader when this returns.

    `node_id`, `cluster`: None selects the directory's values, or n1 and quorumlog for a new directory.
    Raises DirectoryLocked, DirectoryRefused, DataDamaged, NoSpace, LogFailed, UnknownOption.
    """
    listener = LocalListener(ADDRESS)
    with _documented_errors(path):
        config = _config(path, *_identity(path, node_id, cluster), settings)
        opened: list[tuple[NodeDirectory, Log]] = []

        async def make(
            config: Config, machine: LogMachine, log: Log, directory: NodeDirectory, address: Address
        ) -> Consensus:
            opened.append((directory, log))
            return await make_consensus(
                config, machine, log, directory, address, certificates=None, fatal=listener.fail
            )

        node = await assemble(config, make, listener)
        others = node.members - {config.node_id}
        if others:
            await node.stop()
            names = ", ".join(sorted(others))
            raise errors.DirectoryRefused(
                f"{path}: the directory belongs to a cluster with nodes {names}; use `quorumlog serve`"
            )
        try:
            for directory, log in opened:
                if directory.copied:  # a copied directory becomes a separate log
                    await finish_in_thread(partial(directory.adopt, log))
            await node.start()
            await _until_leading(node, listener)
            if not config.pin_feature_level:
                await node.services.upgrades.raise_to_newest()
            await listener.dismiss_members()
        except BaseException:
            await node.stop()
            raise
    return node, listener


@contextmanager
def _documented_errors(path: Path) -> Iterator[None]:
    """Translate errors from lower layers into those that open() documents."""
    try:
        yield
    except Locked as error:
        raise errors.DirectoryLocked(f"{path}: the log is already open in this or another process") from error
    except (CannotOpen, DirectoryRefused, UnknownEntry) as error:
        raise errors.DirectoryRefused(str(error)) from error
    except (Corrupt, CorruptHardState) as error:
        raise errors.DataDamaged(str(error)) from error
    except StorageNoSpace as error:
        raise errors.NoSpace(str(error)) from error
    except StorageError as error:
        raise errors.LogFailed(str(error)) from error
    except ConfigError as error:
        raise errors.UnknownOption(str(error)) from error
    except OSError as error:
        kind = _BY_ERRNO.get(error.errno or 0, errors.LogFailed)
        raise kind(f"{path}: {error.strerror or error}") from error


async def _until_leading(node: Node, listener: LocalListener) -> None:
    leading = spawn(node.until_leading())
    try:
        await asyncio.wait((leading, listener.failure), return_when=asyncio.FIRST_COMPLETED)
        if listener.failure.done():
            exit_code, why = listener.failure.result()
            if exit_code == EXIT_TOO_OLD:
                raise errors.DirectoryRefused(why)
            raise errors.DataDamaged(why) if exit_code == EXIT_DAMAGED else errors.LogFailed(why)
        await leading
    finally:
        leading.cancel()
        await asyncio.gather(leading, return_exceptions=True)


def _identity(path: Path, node_id: str | None, cluster: str | None) -> tuple[str, str]:
    try:
        there = identity_of(path)
    except FileNotFoundError:
        return node_id or NODE_ID, cluster or CLUSTER
    return node_id or there.node, cluster or there.cluster


def _config(path: Path, node_id: str, cluster: str, settings: Mapping[str, object]) -> Config:
    source = "settings"
    for key in settings:
        if key.startswith(_NOT_HERE):
            raise ConfigError(
                source, key, "this setting applies only to `quorumlog serve`, not embedded logs"
            )
    own = {
        "node_id": node_id,
        "cluster": cluster,
        "data": str(path.absolute()),
    }  # the program may change its directory
    return node_config.build(node_config.known({**settings, **own}, source))
