"""Tar files that depend on nothing but their content."""

from __future__ import annotations

import gzip
import io
import tarfile
from collections.abc import Mapping
from pathlib import Path


def read_archive(path: Path) -> dict[str, bytes]:
    """Return the content of each file by its name; a link counts as the file that it names."""
    with tarfile.open(path) as archive:
        return {member.name: file.read() for member in archive if (file := archive.extractfile(member))}


def write_archive(path: Path, files: Mapping[str, bytes], epoch: int) -> None:
    """Write a .tar.gz: sorted by name, owned by root, dated `epoch`."""
    with (
        path.open("wb") as file,
        gzip.GzipFile(filename="", mode="wb", compresslevel=6, fileobj=file, mtime=0) as compressed,
        tarfile.open(fileobj=compressed, mode="w") as archive,
    ):
        for name, content in sorted(files.items()):
            member = tarfile.TarInfo(name)
            member.size, member.mtime = len(content), epoch
            archive.addfile(member, io.BytesIO(content))


def redate(layer: bytes, epoch: int) -> bytes:
    """Return an uncompressed tar with all times set to `epoch`. Owners, modes, links and order stay."""
    result = io.BytesIO()
    with tarfile.open(fileobj=io.BytesIO(layer)) as old, tarfile.open(fileobj=result, mode="w") as new:
        for member in old:
            member.mtime = epoch
            member.pax_headers = {
                key: value for key, value in member.pax_headers.items() if not key.endswith("time")
            }
            new.addfile(member, old.extractfile(member) if member.isfile() else None)
    return result.getvalue()
