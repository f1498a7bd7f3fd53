"""Reads passwords and tokens from files or prompts, since other users can see command-line arguments."""

from __future__ import annotations

import getpass
import sys
from typing import BinaryIO

from quorumlog.client.base.errors import UnknownOption
from quorumlog.proto.text import BadText, text_of

_LINE_BYTES_MAX = 4096  # longer than any valid one


def read_secret(path: str, source: str) -> str:
    """Return the first line of a file. Raises UnknownOption."""
    try:
        with open(path, "rb") as file:
            secret = _first_line(file, source)
    except OSError as error:  # without the path: it may be the secret itself, given by mistake
        raise UnknownOption(f"{source}: the file cannot be read: {error.strerror}") from None
    if not secret:
        raise UnknownOption(f"{source}: the first line of the file is empty")
    return secret


def ask_password(user: str) -> str:
    """Prompt for a user's password. Raises UnknownOption if there is no terminal."""
    if not sys.stdin.isatty():
        raise UnknownOption("--user needs a password: use --password-file, or set QUORUMLOG_PASSWORD")
    return _ask(f"password for {user}: ")


def new_password(user: str) -> str:
    """Read a new password: from a prompt with confirmation, or from piped stdin. Raises UnknownOption."""
    if not sys.stdin.isatty():
        return _first_line(sys.stdin.buffer, "stdin")
    password = _ask(f"new password for {user}: ")
    if password != _ask("repeat the password: "):
        raise UnknownOption("the passwords do not match")
    return password


def _ask(prompt: str) -> str:
    try:
        return getpass.getpass(prompt)
    except EOFError:
        raise UnknownOption("no password was entered") from None


def _first_line(file: BinaryIO, source: str) -> str:
    try:
        return text_of(file.readline(_LINE_BYTES_MAX)).partition("\n")[0]
    except BadText as error:
        raise UnknownOption(f"{source}: {error}") from None
