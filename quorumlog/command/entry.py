"""The entry point of the script `quorumlog`: it handles Ctrl-C while the command loads, too."""

from __future__ import annotations

import sys
from collections.abc import Sequence

_INTERRUPTED = 130


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command; return its exit code."""
    if sys.platform == "win32":  # before the imports: they need poll(), signals and file locks
        print("error: on Windows only the client library works: run the command in WSL", file=sys.stderr)
        return 1
    try:
        from quorumlog.command.main import main as run_command

        return run_command(arguments)
    except KeyboardInterrupt:
        return _INTERRUPTED


if __name__ == "__main__":
    sys.exit(main())
