"""Explains why this process may not read a file, such as a certificate that is mounted into a container."""

from __future__ import annotations

import os
import shlex
import sys
from pathlib import Path


def how_to_allow_reading(path: str | os.PathLike[str]) -> str:
    """Return the fix for a PermissionError. It names the file, or the directory that bars the way to it."""
    if sys.platform == "win32":
        return f"give your user read access to {path}"
    file, user = Path(os.path.realpath(path)), os.geteuid()
    closed = next((each for each in reversed(file.parents) if not os.access(each, os.X_OK)), None)
    if closed is None:
        fix = f"give user {user} read access, for example with `chown {user} {shlex.quote(str(file))}`"
    else:
        fix = f"let user {user} enter {closed}, for example with `chmod a+x {shlex.quote(str(closed))}`"
    return f"{fix} (for a mount in a container, change its source on the host)"
