"""Builds a release twice, compares both builds, checks the files, and puts them into dist/."""

from __future__ import annotations

import argparse
import hashlib
import shutil
import subprocess
import sys
from pathlib import Path

from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator

from tools.release.distribution import build_sdist, build_wheel
from tools.release.image import build_image, docker
from tools.release.protos import build_protos
from tools.release.sbom import build_sbom
from tools.release.source import Source

_TRIAL = ("local", "--once", "--directory", "/var/lib/quorumlog/trial")


def build(source: Source, base: str, directory: Path) -> dict[str, str]:
    """Build all files into a new directory; return the SHA-256 of each by its name."""
    directory.mkdir(parents=True)
    wheel = build_wheel(build_sdist(source, directory), source.epoch)
    build_protos(wheel, source.version, source.epoch)
    build_sbom(build_image(source, wheel, base), source.version)
    return {file.name: hashlib.sha256(file.read_bytes()).hexdigest() for file in sorted(directory.iterdir())}


def check(directory: Path, version: str) -> None:
    """Give each file to a program that will read it."""
    stem = f"{directory}/quorumlog-{version}"
    distributions = [f"{stem}.tar.gz", f"{stem}-py3-none-any.whl"]
    subprocess.run([sys.executable, "-m", "twine", "check", "--strict", *distributions], check=True)
    if problem := JsonStrictValidator(SchemaVersion.V1_6).validate_str(Path(f"{stem}.cdx.json").read_text()):
        raise SystemExit(f"the SBOM is not valid: {problem}")
    docker("load", "--input", f"{stem}-image.tar.gz")
    # `local` prepares the configuration of three nodes, starts them, and writes and reads records.
    docker("run", "--rm", "--network", "none", f"quorumlog:{version}", *_TRIAL)


def release(source: Source, base: str) -> None:
    """Replace dist/, but only with a complete release."""
    if changed := source.changed():
        raise SystemExit(f"a release is built from a commit; commit or undo: {', '.join(changed)}")
    if not shutil.which("docker"):
        raise SystemExit("the image needs Docker, which is not installed")
    work, dist = source.top / "build" / "release", source.top / "dist"
    shutil.rmtree(work, ignore_errors=True)
    print(f"building quorumlog {source.version} on {base}", flush=True)
    first = build(source, base, work / "first")
    print("building it again", flush=True)
    second = build(source, base, work / "second")
    if different := [name for name in first if first[name] != second[name]]:
        raise SystemExit(f"the two builds in {work} differ: {', '.join(different)}")
    check(work / "first", source.version)
    (work / "first" / "SHA256SUMS").write_text("".join(f"{first[name]}  {name}\n" for name in first))
    shutil.rmtree(dist, ignore_errors=True)
    (work / "first").rename(dist)
    shutil.rmtree(work)
    for file in sorted(dist.iterdir()):
        print(f"{file.stat().st_size:>12,}  dist/{file.name}")
    print("both builds are equal; nothing was published")


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--base", default="python:3.12-slim", help="the base image (default: %(default)s)")
    try:
        release(Source(), parser.parse_args().base)
    except subprocess.CalledProcessError as error:  # the program has said why
        raise SystemExit(f"{error.output or ''}failed: {' '.join(map(str, error.cmd))}") from None


if __name__ == "__main__":
    main()
