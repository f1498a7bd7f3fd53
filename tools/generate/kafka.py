"""Generates the tables of API keys and topic configs in docs/kafka.md.

Usage: .venv/bin/python tools/generate_kafka.py [--check]
"""

from __future__ import annotations

import argparse
import re
import sys
import textwrap
from pathlib import Path

from quorumlog.node.kafka.apis import APIS, Api
from quorumlog.node.kafka.topic_configs import CONFIGS, TIERING, TIMESTAMP_TYPE

PAGE = Path(__file__).resolve().parent.parent / "docs" / "kafka.md"
_SECTION = re.compile(r"(<!-- begin ([\w ]+):.*?-->\n).*?(<!-- end \2 -->)", re.DOTALL)
_WIDTH = 125


def _key_row(api: Api) -> str:
    versions = f"{api.lowest} to {api.highest}" if api.highest > api.lowest else api.lowest
    method = "none" if api.method is None else f"`{api.method.service}/{api.method.short_name}`"
    return f"| {api.key} | {api.name} | {versions} | {method} |"


def page() -> str:
    """Return docs/kafka.md with fresh tables."""
    keys = [_key_row(APIS[key]) for key in sorted(APIS)]
    configs = [
        f"| `{name}` | `{each.default}` | `{each.setting}` |"
        for name, each in CONFIGS.items()
        if each.setting
    ]
    inert = ", ".join(
        f"`{name}`"
        for name in sorted(CONFIGS)
        if not CONFIGS[name].setting and name not in (TIMESTAMP_TYPE, *TIERING)
    )
    sections = {
        "keys": "\n".join(["| Key | Name | Versions | Permission |", "|---|---|---|---|", *keys]),
        "configs": "\n".join(["| Config | Default | Topic setting |", "|---|---|---|", *configs]),
        "inert configs": textwrap.fill(f"{inert}.", _WIDTH),
    }
    return _SECTION.sub(lambda match: f"{match[1]}\n{sections[match[2]]}\n\n{match[3]}", PAGE.read_text())


def main() -> int:
    """Return 0 when the page is (now) fresh."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="change nothing, fail if the page is stale")
    fresh = page()
    if not parser.parse_args().check:
        PAGE.write_text(fresh)
    elif fresh != PAGE.read_text():
        print("docs/kafka.md is stale; run `make generate`", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
