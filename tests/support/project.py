"""The checkout's folders, and the limits on what it installs."""

from __future__ import annotations

import tomllib
from pathlib import Path

PACKAGES_MAX = 12
MEGABYTES_MAX = 45
ROOT = Path(__file__).parents[2]
FOLDERS = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"]["package-dir"].values()
