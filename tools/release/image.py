"""The container image, as a file for `docker load`."""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from tools.release.archive import read_archive, redate, write_archive
from tools.release.source import Source

# Fields of an image's configuration that describe the build and its machine.
_OF_THE_BUILD = ("container", "container_config", "docker_version")


def build_image(source: Source, wheel: Path, base: str) -> Path:
    """Build deploy/Dockerfile with this wheel and without a cache; write the image next to the wheel."""
    tag = f"quorumlog-release:{uuid.uuid4().hex[:12]}"
    variables = {"BASE": base, "WHEEL": str(wheel), "PYTHON": sys.executable}
    subprocess.run(
        [source.top / "deploy" / "build_image.sh", tag, "--no-cache", "--build-arg", "SOURCE_DATE_EPOCH"],
        env={**os.environ, **variables, "SOURCE_DATE_EPOCH": str(source.epoch)},
        stdout=subprocess.DEVNULL,
        check=True,
    )
    try:
        with tempfile.TemporaryDirectory() as work:
            docker("save", "--output", f"{work}/image.tar", tag)
            saved = read_archive(Path(work, "image.tar"))
    finally:
        docker("image", "rm", tag)
    base_layers = int(docker("image", "inspect", "--format", "{{len .RootFS.Layers}}", base))
    path = wheel.with_name(f"quorumlog-{source.version}-image.tar.gz")
    files = _normalize(saved, base_layers, f"quorumlog:{source.version}", source.epoch)
    write_archive(path, files, source.epoch)
    return path


def _normalize(saved: Mapping[str, bytes], base_layers: int, tag: str, epoch: int) -> dict[str, bytes]:
    """Take the clock and container ids out of a saved image. The base's layers stay, so hosts share them."""
    (manifest,) = json.loads(saved["manifest.json"])
    config = json.loads(saved[manifest["Config"]])
    layers = [saved[name] for name in manifest["Layers"]]
    for number in range(base_layers, len(layers)):
        layers[number] = redate(layers[number], epoch)
        config["rootfs"]["diff_ids"][number] = f"sha256:{_digest(layers[number])}"
    encoded = json.dumps(_without_build(config, epoch), sort_keys=True).encode()
    config_name, names = f"{_digest(encoded)}.json", [f"{_digest(layer)}.tar" for layer in layers]
    return {
        "manifest.json": json.dumps([{"Config": config_name, "RepoTags": [tag], "Layers": names}]).encode(),
        config_name: encoded,
        **dict(zip(names, layers, strict=True)),
    }


def _without_build(config: Mapping[str, Any], epoch: int) -> dict[str, Any]:
    created = f"{datetime.fromtimestamp(epoch, UTC):%Y-%m-%dT%H:%M:%SZ}"
    return {
        **{key: value for key, value in config.items() if key not in _OF_THE_BUILD},
        "created": created,
        "config": {**config["config"], "Image": ""},  # the id of the step before the last
        "history": [{**step, "created": created} for step in config["history"]],
    }


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def docker(*arguments: str) -> str:
    """Run a command of Docker, and return its output."""
    return subprocess.check_output(["docker", *arguments], text=True)
