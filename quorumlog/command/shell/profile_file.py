"""The file of profiles: $XDG_CONFIG_HOME/quorumlog/profiles.toml, readable only by its owner.

Every command looks for this file, so the parser is imported lazily to keep startup fast.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quorumlog.command.shell.profiles import Profiles


def profile_path() -> Path | None:
    """Return the path of profiles.toml, which may not exist, or None if there is no home directory."""
    home = os.environ.get("XDG_CONFIG_HOME") or "~/.config"
    try:
        return Path(home).expanduser() / "quorumlog" / "profiles.toml"
    except RuntimeError:  # no HOME, and no such user
        return None


def load_profiles() -> Profiles:
    """Read the profiles; none if there is no file. Raises UnknownOption, OSError."""
    from quorumlog.client.base.errors import UnknownOption
    from quorumlog.command.shell.profiles import Profiles, parse_profiles
    from quorumlog.proto.text import read_path

    path = profile_path()
    if path is None:
        return Profiles()
    try:
        return parse_profiles(read_path(path))
    except (FileNotFoundError, NotADirectoryError):
        return Profiles()
    except ValueError as error:  # including invalid TOML
        raise UnknownOption(f"{path}: {error}", hint="correct or delete the file") from None


def save_profiles(profiles: Profiles) -> None:
    """Replace profiles.toml atomically. Raises UnknownOption, OSError."""
    import tempfile

    from quorumlog.client.base.errors import UnknownOption
    from quorumlog.command.shell.profiles import profiles_text
    from quorumlog.proto.durable import sync_file, sync_name

    path = profile_path()
    if path is None:
        raise UnknownOption("no home directory found for the profiles: set XDG_CONFIG_HOME")
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    descriptor, name = tempfile.mkstemp(dir=path.parent, prefix=".profiles-")  # with mode 0600
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(profiles_text(profiles).encode())
            sync_file(file)
        os.replace(name, path)
    except BaseException:
        os.unlink(name)
        raise
    sync_name(path)
