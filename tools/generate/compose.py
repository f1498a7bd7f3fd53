"""Sets the image's tag in the compose file, and copies that file into the package for quorumlog.testing."""

from __future__ import annotations

import hashlib
import re
import tomllib

from tools.generate import ROOT, Files


def files() -> Files:
    """Yield both files. The tag depends on what the nodes are given: the file's settings and its commands."""
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    path = ROOT / "deploy" / "compose.yaml"
    text = path.read_text()
    given = re.findall(r"(?m)^ +((?:QUORUMLOG_\w+|test|command|entrypoint): .*)$", text)
    digest = hashlib.sha256("\n".join(sorted(given)).encode()).hexdigest()[:8]
    text = re.sub(r"(QUORUMLOG_IMAGE:-quorumlog:)[^}]+", rf"\g<1>{version}-{digest}", text)
    yield path, text
    without_build = re.sub(r"(?m)^    # Only n1 builds.*\n    build:\n(?:      .*\n)+", "", text)
    # The copy also runs images before 0.5.0, which refuse these variables. So the user has to set them.
    without_build = re.sub(r"(QUORUMLOG_HTTP__(?:RECORDS|HOSTS):) .*", r"\1", without_build)
    header = "# Generated from deploy/compose.yaml by `make generate`.\n\n"
    yield (
        ROOT / "quorumlog" / "testing" / "compose.yaml",
        header + without_build[without_build.index("x-node:") :],
    )
