"""The disk's rate for what a cluster stores: the same bytes, written to one fsynced file per node."""

from __future__ import annotations

import os
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

_WRITE_BYTES: Final = 1 << 20
_WRITES_PER_SYNC: Final = 4
WHAT: Final = "the payload in a preallocated plain file per node, with fdatasync after every 4 MiB"


def write_s(directory: Path, size: int, copies: int) -> float:
    """Return the seconds to write `size` bytes to each of `copies` files, in a thread for each."""
    block = os.urandom(_WRITE_BYTES)
    paths = [directory / f"plain-{number}" for number in range(copies)]

    def write(path: Path) -> None:
        with path.open("wb", buffering=0) as file:
            os.posix_fallocate(file.fileno(), 0, size)
            for number, position in enumerate(range(0, size, _WRITE_BYTES), 1):
                file.write(block[: size - position])
                if number % _WRITES_PER_SYNC == 0:
                    os.fdatasync(file.fileno())
            os.fdatasync(file.fileno())

    began_s = time.perf_counter()
    with ThreadPoolExecutor(copies) as threads:
        list(threads.map(write, paths))
    elapsed_s = time.perf_counter() - began_s
    for path in paths:
        path.unlink()
    return elapsed_s
