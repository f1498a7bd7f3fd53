"""Loads a node's configuration."""

from __future__ import annotations

import argparse
from collections.abc import Mapping
from pathlib import Path

from quorumlog.node.config.node_config import Config, add_flags, build, gather

MINIMAL = 'node_id = "n1"\ndata = "var/n1"\n'


def load(
    tmp_path: Path,
    text: str = MINIMAL,
    *flags: str,
    environment: Mapping[str, str] | None = None,
) -> Config:
    file = tmp_path / "node.toml"
    file.write_text(text)
    parser = argparse.ArgumentParser(allow_abbrev=False)
    add_flags(parser)
    return build(gather(parser.parse_args(["--config", str(file), *flags]), environment or {}))
