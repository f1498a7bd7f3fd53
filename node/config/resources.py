"""Detects the memory and CPU that the node's process may use."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

MEMORY_BYTES_MIN: Final = 256_000_000
CPUS_MIN: Final = 0.5


@dataclass(frozen=True, slots=True)
class Resources:
    """The limits of the node's cgroup, or else the size of its machine."""

    memory_bytes: int
    cpus: float

    @property
    def shortages(self) -> list[str]:
        """A description of each resource that is below the supported minimum."""
        found = []
        if self.memory_bytes < MEMORY_BYTES_MIN:
            found.append(
                f"the memory limit (of the cgroup, or limits.memory) is {self.memory_bytes // 10**6} MB, "
                f"below the minimum of {MEMORY_BYTES_MIN // 10**6} MB"
            )
        if self.cpus < CPUS_MIN:
            found.append(f"the CPU limit is {self.cpus:g} cores, below the minimum of {CPUS_MIN:g}")
        return found


AMPLE: Final = Resources(memory_bytes=16 << 30, cpus=4)  # every budget and cache has its full size


def detect_resources(root: Path = Path("/")) -> Resources:
    """Return the lowest limits of the machine, the process's cgroups (v1 and v2) and their ancestors."""
    memory = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    for group in _cgroups(root, "memory"):
        memory += _numbers(group, "memory.max", "memory.high", "memory.limit_in_bytes")
        memory += _inherited_memory(group)
    cpus = [float(os.cpu_count() or 1)]
    for group in _cgroups(root, "cpu"):
        match _numbers(group, "cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"):
            case [quota, period]:
                cpus.append(quota / period)
    return Resources(min(memory), min(cpus))


def _cgroups(root: Path, controller: str) -> Iterator[Path]:
    """Yield the directories of the cgroups that limit this process.

    Some may not exist, because a container has only its own cgroup, at the top of the mount. The kernel then
    reveals one limit of the hidden ancestors: that of memory in v1. Their CPU and v2 limits cannot be read.
    """
    for line in _text(root / "proc/self/cgroup").splitlines():
        _, controllers, path = line.split(":", 2)
        mount = root / "sys/fs/cgroup"
        if controller in controllers.split(","):
            mount /= controller
        elif controllers:  # v2 lists none
            continue
        own = Path(path.lstrip("/"))
        for each in (own, *own.parents):
            yield mount / each


def _inherited_memory(group: Path) -> list[int]:
    """Return the lowest memory limit of a v1 cgroup and all its ancestors, such as a pod or an ECS task."""
    found = re.findall(r"^hierarchical_memory_limit (\d+)$", _text(group / "memory.stat"), re.MULTILINE)
    return [int(each) for each in found]


def _numbers(group: Path, *names: str) -> list[int]:
    """Return the numbers in these files, without `max` and -1, which mean no limit."""
    return [int(word) for name in names for word in _text(group / name).split() if word.isdecimal()]


def _text(path: Path) -> str:
    try:
        return os.fsdecode(path.read_bytes())
    except OSError:
        return ""
