"""python -m quorumlog.node.accept_directory DIRECTORY --because WHY: accept a copied data directory.

A node distrusts a copied directory, which may lack writes that it has acknowledged. Run this after moving a
stopped node's directory and deleting the original. It records the files as the node's own, and writes the
reason and the time to the file `accepted`.

Exit codes: 0 accepted, 1 failure, 2 usage error.
"""

from __future__ import annotations

import argparse
import hashlib
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from quorumlog.node.config.data_directory import DirectoryRefused, NodeDirectory, identity_of, open_directory
from quorumlog.node.config.node_config import CLUSTER_ID_BYTES
from quorumlog.proto.durable import sync_file, sync_name
from quorumlog.raft.base.errors import RaftError
from quorumlog.storage.errors import StorageError
from quorumlog.storage.log import Log

FAILED = 1
NOTE_NAME = "accepted"
RISK = """\
{node} will use {path} as its data directory from its next start.
If the node has run on data newer than this copy, it has lost the acknowledgements and votes made since then.
Peers that detect this reject the node, but while they are down, acknowledged records can be lost.
Delete the original directory: if both run, two nodes vote under one name."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run `quorumlog accept-directory`, and return its exit code."""
    parser = argparse.ArgumentParser(prog="quorumlog accept-directory", allow_abbrev=False)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--because", required=True)
    options = parser.parse_args(arguments)
    try:
        directory = accept(options.directory, options.because)
    except (DirectoryRefused, StorageError, RaftError, OSError) as error:
        print(f"quorumlog: {error}", file=sys.stderr)
        return FAILED
    if directory is None:
        print(f"{options.directory} is not a copy; nothing to accept")
    else:
        print(RISK.format(path=options.directory, node=directory.identity.node))
    return 0


def accept(path: Path, because: str) -> NodeDirectory | None:
    """Allow a node to start from a copy of its data directory. Return None if `path` is not a copy.

    Raises DirectoryRefused, StorageError, RaftError, OSError.
    """
    said = identity_of(path)
    directory = open_directory(path, said.node, said.cluster)
    identity = directory.log_identity(cluster_id_of(said.cluster))
    log = Log.open(directory.group, identity, directory.files, create=not directory.is_complete)
    try:
        if log.recovery.quarantined:
            raise log.recovery.quarantined[0]
        directory.open_hard_state(log, refuse_copies=False)
        if not directory.copied:
            return None
        _note(path, because, directory.copied)
        directory.accept(log)
    finally:
        log.close()
    return directory


def cluster_id_of(name: str) -> bytes:
    """Hash a cluster's name to the id that marks data files as belonging to that cluster."""
    return hashlib.blake2b(name.encode(), digest_size=CLUSTER_ID_BYTES).digest()


def _note(path: Path, because: str, copied: str) -> None:
    moment = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    with (path / NOTE_NAME).open("a", encoding="utf-8") as file:
        file.write(f"{moment} {' '.join(because.split())} ({copied})\n")
        sync_file(file)
    sync_name(path / NOTE_NAME)


if __name__ == "__main__":
    sys.exit(main())
