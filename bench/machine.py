"""The machine, and the CPU and memory of its processes, as Linux tells them."""

from __future__ import annotations

import os
import platform
import subprocess
import sysconfig
import time
from pathlib import Path


def described() -> str:
    """Describe the machine on a line."""
    arguments = str(sysconfig.get_config_var("CONFIG_ARGS"))
    build = "" if "--enable-optimizations" in arguments else " (built without --enable-optimizations)"
    return f"{os.cpu_count()} cores, Linux {platform.release()}, Python {platform.python_version()}{build}"


def commit() -> str:
    """Return the commit of this checkout, with "-dirty" if files have changed."""
    command = ["git", "-C", str(Path(__file__).parent), "describe", "--always", "--dirty", "--exclude=*"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip() or "unknown"


def cpu_s(pid: int) -> float:
    """Return the CPU time of a process, with its threads and system calls."""
    return time.clock_gettime((~pid << 3) | 2)  # how Linux names the CPU clock of another process


def loop_cpu_s(pid: int) -> float:
    """Return the CPU time of a process's first thread: of a node, its event loop."""
    return int(Path(f"/proc/{pid}/task/{pid}/schedstat").read_text().split()[0]) / 1e9


def anonymous_mb(pid: int) -> float:
    """Return the resident memory of a process in MB, without file pages."""
    found = _status_mb(pid, "RssAnon")
    assert found, f"no RssAnon of process {pid}"
    return found


def peak_mb(pid: int) -> float:
    """Return the peak resident memory of a process in MB, with file pages; 0 once it has exited."""
    return _status_mb(pid, "VmHWM")


def _status_mb(pid: int, field: str) -> float:
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith(f"{field}:"):
            return int(line.split()[1]) * 1024 / 1e6
    return 0.0


def free_bytes(directory: Path) -> int:
    """Return the free space for users on a disk."""
    disk = os.statvfs(directory)
    return disk.f_bavail * disk.f_frsize


def drop_cached(directory: Path) -> None:
    """Drop all files below a directory from the page cache, so that reads go to the disk."""
    for path in directory.rglob("*"):
        if path.is_file():
            descriptor = os.open(path, os.O_RDONLY)
            try:
                os.fsync(descriptor)  # dirty pages would stay
                os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
            finally:
                os.close(descriptor)
