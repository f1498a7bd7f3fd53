"""Fills the tables of docs/performance.md from bench/results/latest.json, or checks them with `--check`.

A row that begins with the name of a case keeps its description. The other cells are generated.
A result without a row is not published.
"""

from __future__ import annotations

import json
import re
import sys
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
PAGE = ROOT / "docs" / "performance.md"
RESULTS = ROOT / "bench" / "results" / "latest.json"

_ROW = re.compile(r"^\| `(?P<case>[a-z0-9-]+)` \| (?P<work>[^|]+) \|.*$", re.MULTILINE)
_PEERS = {"nats": "NATS", "nats-memory": "NATS without fsync", "1 files": "1 file"}
# Bulk writes are not comparable with the one call per record that NATS gets in these cases.
_BULK = ("produce-pipelined-", "growth-nodes-")
# Random timeouts spread these results, so the median alone would mislead.
_WITH_RANGE = ("failover", "kafka-failover")


def number(value: float) -> str:
    """Return a value with three significant digits."""
    return f"{float(f'{value:.3g}'):,.10g}"


def row(result: dict[str, Any], work: str) -> str:
    """Return the row of one case."""
    ours = f"**{number(result['value'])}** {result['unit']}"
    if "memory_mb" in result["figures"]:
        ours += f", in {number(result['figures']['memory_mb'])} MB"
    if result["case"] in _WITH_RANGE:
        ours += f", from {number(result['min'])} to {number(result['max'])}"
    peers = [f"{_PEERS.get(name, name)}: {number(each['value'])}" for name, each in result["peers"].items()]
    if result["case"].startswith(_BULK):
        peers = []
    return f"| `{result['case']}` | {work} | {ours} | {'; '.join(peers)} | {len(result['values'])} |"


def main() -> int:
    """Write or check the page; return the exit code."""
    results = {each["case"]: each for each in json.loads(RESULTS.read_text())["cases"]}
    before = PAGE.read_text()
    if missing := {match["case"] for match in _ROW.finditer(before)} - results.keys():
        print(f"{PAGE.name}: no result for {', '.join(sorted(missing))}", file=sys.stderr)
        return 1
    after = _ROW.sub(lambda match: row(results[match["case"]], match["work"]), before)
    if "--check" not in sys.argv[1:]:
        PAGE.write_text(after)
    elif after != before:
        print(f"{PAGE.name} is stale: run `make generate`", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
