"""Run a program without the parts of the standard library that Windows lacks: `like_windows.py CODE ARG...`.

There is no Windows to test on. This finds calls that do not exist there, but no difference in behaviour.
"""

import asyncio
import importlib
import os
import select
import signal
import socket
import sys
import time

# These choose their own code by the platform, and the kernel is still Linux.
for name in (
    "ctypes",
    "ssl",
    "uuid",
    "shutil",
    "tempfile",
    "importlib.metadata",
    "concurrent.futures.thread",
):
    importlib.import_module(name)
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"
importlib.import_module("grpc.aio")
asyncio.new_event_loop().close()  # Python 3.14 chooses the class at the first call

MISSING = {
    os: "fork register_at_fork getuid geteuid getgid uname killpg setsid fdatasync fchmod fchown pread "
    "preadv pwritev writev statvfs sysconf getloadavg sched_getaffinity posix_fadvise posix_fallocate pipe2 "
    "pwrite eventfd O_CLOEXEC O_DIRECTORY O_NONBLOCK O_NOFOLLOW",
    select: "poll epoll POLLIN POLLOUT POLLERR POLLHUP POLLNVAL",
    signal: "SIGKILL SIGHUP SIGSTOP SIGCONT SIGPIPE SIGALRM SIGUSR1 alarm setitimer pthread_sigmask",
    socket: "SO_REUSEPORT SO_PEERCRED TCP_USER_TIMEOUT TCP_CORK MSG_DONTWAIT MSG_NOSIGNAL",
    time: "clock_gettime clock_gettime_ns CLOCK_MONOTONIC CLOCK_BOOTTIME tzset",
}
for module, names in MISSING.items():
    for name in names.split():
        vars(module).pop(name, None)
for name in ("fcntl", "termios", "tty", "pty", "pwd", "grp", "resource", "syslog", "uvloop"):
    sys.modules[name] = None
# As in the default event loop of Windows, these raise NotImplementedError.
for name in ("add_reader", "add_writer", "add_signal_handler", "create_unix_connection"):
    setattr(asyncio.SelectorEventLoop, name, getattr(asyncio.AbstractEventLoop, name))
sys.platform = "win32"

exec(sys.argv.pop(1), {"__name__": "__main__"})
