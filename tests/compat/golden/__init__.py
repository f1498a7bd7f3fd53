"""Data that releases have written, and that every later version must open.

`VERSION/NAME.tar.gz` is a fixture that this release made. make_release.py describes and makes each.
"""

from __future__ import annotations

import shutil
import tarfile
from collections.abc import Mapping
from pathlib import Path

from quorumlog.node.accept_directory import accept
from tests.compat.previous import RELEASES
from tests.support.nodes import NodeCluster, StartCluster

HERE = Path(__file__).parent


def versions_with(name: str) -> list[str]:
    """Return the releases that have made a fixture of this name."""
    return [version for version in RELEASES if (HERE / version / f"{name}.tar.gz").exists()]


def level_of(fixture: str) -> int:
    """Return the highest feature level of the release that made a fixture."""
    return RELEASES[fixture.partition("/")[0]].level


def unpack(fixture: str, directory: Path) -> Path:
    """Extract a fixture, such as "0.1.0/embedded", into a directory, and return that directory."""
    with tarfile.open(HERE / f"{fixture}.tar.gz") as packed:
        packed.extraction_filter = getattr(tarfile, "data_filter", None)  # since Python 3.11.4
        packed.extractall(directory)
    return directory


def unpack_cluster(
    fixture: str, directory: Path, start_cluster: StartCluster, settings: Mapping[str, object] | None = None
) -> NodeCluster:
    """Return stopped nodes of this checkout with the directories of a fixture, such as "0.1.0/cluster"."""
    members = sorted(unpack(fixture, directory).glob("n[0-9]"))
    cluster = start_cluster(len(members), settings, serving=False)
    for member in members:
        member.chmod(0o700)
        accept(member, "it was unpacked")  # a node refuses a copy, which might be outdated
        shutil.move(member, cluster[member.name].data)
    return cluster
