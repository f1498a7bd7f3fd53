"""The software bill of materials of the image, in CycloneDX 1.6.

It is read from the image's file, so it lists what is shipped rather than what was asked for.
"""

from __future__ import annotations

import hashlib
import io
import json
import re
import tarfile
from collections.abc import Iterator, Mapping
from email import message_from_string
from pathlib import Path
from typing import Any
from urllib.parse import quote

from tools.release.archive import read_archive

Component = dict[str, Any]

_DPKG_STATUS = "var/lib/dpkg/status"
_OS_RELEASE = "usr/lib/os-release"
_METADATA = re.compile(r".*/(site|dist)-packages/[^/]+\.dist-info/METADATA")
_OUR_ENVIRONMENT = "opt/quorumlog/"


def build_sbom(image: Path, version: str) -> None:
    """Write the SBOM next to the image, and the versions of its Python packages as constraints for pip."""
    files = _package_files(image)
    python = {name: _python_package(text) for name, text in files.items() if _METADATA.fullmatch(name)}
    components = {each["purl"]: each for each in (*python.values(), *_system_packages(files))}
    digest = {"alg": "SHA-256", "content": hashlib.sha256(image.read_bytes()).hexdigest()}
    subject = {"type": "container", "name": "quorumlog", "version": version, "hashes": [digest]}
    sbom = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {"component": subject},
        "components": [components[purl] for purl in sorted(components)],
    }
    image.with_name(f"quorumlog-{version}.cdx.json").write_text(json.dumps(sbom, indent=2) + "\n")
    pins = sorted(
        f"{each['name']}=={each['version']}\n"
        for name, each in python.items()
        if name.startswith(_OUR_ENVIRONMENT) and each["name"] != "quorumlog"
    )
    image.with_name(f"quorumlog-{version}-constraints.txt").write_text("".join(pins))


def _package_files(image: Path) -> dict[str, str]:
    """Return the files that describe packages. A later layer replaces those of an earlier one."""
    saved, found = read_archive(image), {}
    for layer in json.loads(saved["manifest.json"])[0]["Layers"]:
        with tarfile.open(fileobj=io.BytesIO(saved[layer])) as archive:
            for member in archive:
                name = member.name.removeprefix("./")
                is_wanted = name in (_DPKG_STATUS, _OS_RELEASE) or _METADATA.fullmatch(name)
                if is_wanted and (file := archive.extractfile(member)):
                    found[name] = file.read().decode()
    return found


def _python_package(metadata: str) -> Component:
    fields = message_from_string(metadata)
    name, version = re.sub(r"[-_.]+", "-", fields["Name"]).lower(), fields["Version"]
    component = _library(name, version, f"pkg:pypi/{name}@{quote(version)}")
    # Older packages name their licence in a classifier, or in a field that may hold its whole text.
    named = [
        each.split(" :: ")[-1] for each in fields.get_all("Classifier", []) if each.startswith("License")
    ]
    named = named or fields.get("License", "").strip().splitlines()[:1]
    if expression := fields["License-Expression"]:
        component["licenses"] = [{"expression": expression}]
    elif named:
        component["licenses"] = [{"license": {"name": each}} for each in named]
    return component


def _system_packages(files: Mapping[str, str]) -> Iterator[Component]:
    if _DPKG_STATUS not in files:
        raise SystemExit("the SBOM would lack the system's packages: choose a BASE that derives from Debian")
    system = dict(re.findall(r'^(\w+)="?(.*?)"?$', files[_OS_RELEASE], re.MULTILINE))
    distro = f"{system['ID']}-{system.get('VERSION_ID', 'unstable')}"
    for fields in map(message_from_string, files[_DPKG_STATUS].strip().split("\n\n")):
        if fields["Status"].endswith(" installed"):
            name, version = fields["Package"], fields["Version"]
            purl = f"pkg:deb/{system['ID']}/{quote(name)}@{quote(version, safe=':')}"
            yield _library(name, version, f"{purl}?arch={fields['Architecture']}&distro={distro}")


def _library(name: str, version: str, purl: str) -> Component:
    return {"type": "library", "bom-ref": purl, "name": name, "version": version, "purl": purl}
