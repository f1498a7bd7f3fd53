"""The command line and environment of a child process that runs a module of quorumlog."""

from __future__ import annotations

import os
import site
import sys
from pathlib import Path
from typing import NamedTuple


class Child(NamedTuple):
    """The arguments for `subprocess.Popen` or `os.execve`."""

    command: list[str]
    environment: dict[str, str]


def python_child(module: str, *arguments: str) -> Child:
    """Return the command that runs `module` with this interpreter and its packages.

    The child imports nothing from the working directory (`-P`), where a user's `secrets.py` would replace the
    standard library's. It does find packages that this program added to `sys.path`, as pex and Bazel do.
    """
    environment = dict(os.environ)
    given = [os.path.abspath(each) for each in environment.get("PYTHONPATH", "").split(os.pathsep) if each]
    path = [each for each in map(os.path.abspath, sys.path) if each in given or _has_packages(each)]
    if set(path) - {*given, *site.getsitepackages(), site.getusersitepackages()}:
        environment["PYTHONPATH"] = os.pathsep.join(path)
    return Child([sys.executable, "-P", "-m", module, *arguments], environment)


def _has_packages(directory: str) -> bool:
    return any(Path(directory).glob("*.dist-info"))
