"""Generates deploy/prometheus and deploy/grafana; `--check` says whether they are fresh.

They are what `quorumlog generate` writes for the cluster of deploy/compose.yaml, as seen from its machine.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Mapping
from pathlib import Path

from quorumlog.command.generate import alerts, scraping
from quorumlog.command.generate.command import dashboard_files

DEPLOY = Path(__file__).resolve().parents[1] / "deploy"
COMPOSE = scraping.Scraping(
    cluster="compose",
    nodes={"n1": "localhost:9652", "n2": "localhost:9662", "n3": "localhost:9672"},
    alertmanager="localhost:9093",
)


def files() -> Mapping[Path, str]:
    """Return the content of each generated file."""
    prometheus, grafana = DEPLOY / "prometheus", DEPLOY / "grafana"
    return {
        prometheus / scraping.NAME: scraping.prometheus_file(COMPOSE),
        prometheus / alerts.NAME: alerts.rule_file(),
        **{grafana / name: text for name, text in dashboard_files().items()},
    }


def main() -> int:
    """Write or check the files."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true")
    checks = parser.parse_args().check
    stale = [path for path, text in files().items() if not path.exists() or path.read_text() != text]
    if checks and stale:
        print(f"{', '.join(path.name for path in stale)}: stale, run `make generate`", file=sys.stderr)
        return 1
    for path in stale:
        path.parent.mkdir(exist_ok=True)
        path.write_text(files()[path])
        print(path)
    return 0


if __name__ == "__main__":
    sys.exit(main())
