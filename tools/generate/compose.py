"""Writes the compose file's list of settings and its image's tag, and copies the file for quorumlog.testing.

Compose passes a variable of `.env` only if the file names it, so the file names every setting. `env_file`
would be shorter, but it hands the application's secrets to the nodes, and cannot be optional before 2.24.
"""

from __future__ import annotations

import hashlib
import re
import tomllib
from collections.abc import Iterator
from typing import Final

from quorumlog.node.config.node_config import IGNORED_VARIABLE
from quorumlog.node.config.settings import SETTINGS
from tools.generate import ROOT, Files

_DEFAULTS: Final = {
    "cluster": "compose",
    "peers": "n1=n1:9651,n2=n2:9651,n3=n3:9651",
    # The image sets these two, but a name without a value would unset them.
    "client.listen": "0.0.0.0:9650",
    "peer.listen": "0.0.0.0:9651",
    "client.external_listen": "0.0.0.0:19650",
    "wire.listen": "0.0.0.0:9653",
    "wire.external_listen": "0.0.0.0:19653",
    "http.listen": "0.0.0.0:9652",
    "http.records": "true",
    "http.hosts": "quorumlog",
    "kafka.listen": "0.0.0.0:9092,0.0.0.0:19092",
    "kafka.auto_create_topics": "true",
    # The file publishes its ports only on the host's loopback address.
    "insecure_plaintext": "true",
}


def files() -> Files:
    """Yield both files. The tag depends on what the nodes are given: the file's settings and its commands."""
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    path = ROOT / "deploy" / "compose.yaml"
    text = path.read_text()
    shared = "".join(f"  {line}\n" for line in _shared_environment(text.partition("\nservices:\n")[2]))
    text = re.sub(r"(?<=x-environment: &environment\n)(  .*\n)+", shared, text)
    given = re.findall(r"(?m)^ +((?:QUORUMLOG_\w+|test|command|entrypoint):.*)$", text)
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


def _shared_environment(services: str) -> Iterator[str]:
    """Yield the YAML lines of the variables that all nodes get."""
    # With another data directory, the nodes would leave their volumes and form a new, empty cluster.
    fixed = [each for each in SETTINGS.values() if each.key == "data" or f"{each.variable}:" in services]
    for setting in SETTINGS.values():
        if setting.key in _DEFAULTS:
            yield f"{setting.variable}: ${{{setting.variable}:-{_DEFAULTS[setting.key]}}}"
        elif setting not in fixed:
            yield f"{setting.variable}:"
    yield "# Each node has its own volume, id and addresses. It logs a warning if one of these is set."
    yield f"{IGNORED_VARIABLE}: >-"
    for setting in fixed:
        yield f"  {setting.variable}=${{{setting.variable}:-}}"
