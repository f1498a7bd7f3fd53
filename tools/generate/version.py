"""Copies the version in pyproject.toml to the Helm chart, and to the pages that show it in a command."""

from __future__ import annotations

import re
import tomllib

from tools.generate import ROOT, CannotGenerate, Files

# What stands before the version in each file.
PLACES = {
    "deploy/kubernetes/chart/Chart.yaml": "^version: |^appVersion: ",
    "deploy/kubernetes/chart/values.yaml": "quorumlog:",
    "docs/operate/hosts.md": "WHEEL=quorumlog-",
    "docs/operate/kubernetes.md": "quorumlog:|newTag: ",
    "docs/start/quickstart.md": "^quorumlog ",
}


def files() -> Files:
    """Yield each of these files with the project's version."""
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    for name, before in PLACES.items():
        text, count = re.subn(rf"(?m)({before})\d+\.\d+\.\d+", rf"\g<1>{version}", (ROOT / name).read_text())
        if not count:
            raise CannotGenerate(f"{name} has no version after {before!r}")
        yield ROOT / name, text
