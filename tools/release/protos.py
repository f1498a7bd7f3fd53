"""The .proto files of a wheel, for programs in other languages."""

from __future__ import annotations

import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

from tools.release.archive import write_archive

DESCRIPTORS = "descriptors.binpb"
SERVICE_CONFIG = "quorumlog/proto/records_service_config.json"


def read_protos(wheel: Path) -> dict[str, bytes]:
    """Return the .proto files by the paths that their imports use."""
    with zipfile.ZipFile(wheel) as archive:
        return {name: archive.read(name) for name in sorted(archive.namelist()) if name.endswith(".proto")}


def compile_descriptors(wheel: Path) -> bytes:
    """Return a FileDescriptorSet of all .proto files. Fails if an import does not resolve in the wheel."""
    names = list(read_protos(wheel))
    with tempfile.TemporaryDirectory() as work, zipfile.ZipFile(wheel) as archive:
        archive.extractall(work, names)
        options = ["-I.", "--include_imports", f"--descriptor_set_out={DESCRIPTORS}"]
        subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *options, *names], cwd=work, check=True)
        return Path(work, DESCRIPTORS).read_bytes()


def build_protos(wheel: Path, version: str, epoch: int) -> Path:
    """Write an archive with the .proto files, their descriptors, the service config and the licence."""
    with zipfile.ZipFile(wheel) as archive:
        licence = archive.read(f"quorumlog-{version}.dist-info/licenses/LICENSE")
        config = archive.read(SERVICE_CONFIG)
    files = {**read_protos(wheel), DESCRIPTORS: compile_descriptors(wheel), "LICENSE": licence}
    files[SERVICE_CONFIG] = config
    top = f"quorumlog-{version}-protos"
    path = wheel.with_name(f"{top}.tar.gz")
    write_archive(path, {f"{top}/{name}": content for name, content in files.items()}, epoch)
    return path
