"""Make an interpreter look as if its system had nothing that only Linux has. There is no Mac to test on.

Every process with this folder on its PYTHONPATH imports this when it starts: the calls that macOS lacks are
not there, F_FULLFSYNC is (the kernel refuses it, as some file systems of a Mac do), and /proc cannot be read.
The CI step `plain-posix` runs the tests of storage, embedded log, client and fixtures so.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import select
import socket
import sys
import sysconfig
from typing import Any

_ONLY_LINUX = {
    os: (
        "fdatasync",
        "posix_fadvise",
        "posix_fallocate",
        "pwritev",
        "preadv",
        "pipe2",
        "sched_getaffinity",
        "sched_setaffinity",
        "memfd_create",
        "eventfd",
        "copy_file_range",
        "splice",
        "pidfd_open",
        "O_DIRECT",
        "O_TMPFILE",
        "O_PATH",
    ),
    select: ("epoll",),
    socket: ("SO_PEERCRED", "TCP_USER_TIMEOUT", "TCP_KEEPIDLE"),
}

for _module, _names in _ONLY_LINUX.items():
    for _name in _names:
        if hasattr(_module, _name):
            delattr(_module, _name)
    if hasattr(_module, "__all__"):  # gevent copies every name in it
        _module.__all__ = [_name for _name in _module.__all__ if _name not in _names]

if hasattr(os, "process_cpu_count"):  # its definition used a function that is gone
    os.process_cpu_count = os.cpu_count

fcntl.F_FULLFSYNC = 51  # type: ignore[attr-defined]
sysconfig.get_config_vars()  # what it reads is named after the real platform
sys.platform = "plain-posix"
sys.modules["psutil"] = None  # pytest-xdist imports it if it can, and it refuses an unknown platform


def _look(event: str, arguments: tuple[Any, ...]) -> None:
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith("/proc/"):
        raise FileNotFoundError(errno.ENOENT, "not on this system", arguments[0])


sys.addaudithook(_look)


def _symbol(self: ctypes.CDLL, name: str) -> Any:
    if name in ("prctl", "statx"):
        raise AttributeError(f"{name}: symbol not found")
    return _symbol_of_linux(self, name)


_symbol_of_linux = ctypes.CDLL.__getattr__
ctypes.CDLL.__getattr__ = _symbol  # type: ignore[method-assign]
