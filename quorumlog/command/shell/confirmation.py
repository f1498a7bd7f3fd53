"""The confirmation prompt for irreversible actions."""

from __future__ import annotations

import sys

from quorumlog.command.shell.options import Options
from quorumlog.command.terminal.output import print_info, print_stderr

_USAGE = 2
_DECLINED = 1


def declined(options: Options, action: str, question: str) -> int | None:
    """Ask for confirmation, unless --yes is given. Return None if the user agrees, else the exit code.

    `question` is the prompt ("delete orders"). `action` ("deleting orders") is used in the error message.
    """
    if options.yes:
        return None
    if not sys.stdin.isatty():
        print_stderr(f"error: {action} needs --yes if stdin is not a terminal")
        return _USAGE
    print_stderr(f"{question}? [y/N] ", end="")
    if sys.stdin.readline().strip().lower() in ("y", "yes"):
        return None
    print_info("cancelled; nothing has changed")
    return _DECLINED
