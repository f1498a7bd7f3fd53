"""The entry point of LocalCluster's nodes: the production node, with disk faults in its file layer.

    python -m quorumlog.testing.node FAULTS_FILE [options of `quorumlog serve`]

It monkey-patches file operations, so production code needs no fault hooks and tests need no privileges.
"""

from __future__ import annotations

import errno
import gc
import os
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

if __name__ == "__main__":
    gc.disable()  # for the imports, as in node/__main__.py, which enables it again

from quorumlog.node.__main__ import main
from quorumlog.proto.checksum import Buffer
from quorumlog.storage.disk.platform import PLATFORM
from quorumlog.storage.store import Store
from quorumlog.testing.disk import DiskFaults

_POLL_S: Final = 0.01  # how soon a delayed fsync notices that the disk was repaired


class FaultyDisk:
    """Simulates a full or slow disk by wrapping the storage layer's write, fsync and free-space calls.

    While the disk is "full", overwrites succeed but no file can grow. Segments also report no preallocated
    space, so that appends fail at once instead of first filling up to 64 MiB.
    """

    def __init__(self, faults: Path) -> None:
        self._faults = faults
        self._real_statvfs = os.statvfs
        self._real = type(PLATFORM)()

    def install(self) -> None:
        """Monkey-patch this process's file operations to inject the disk faults."""
        allocated = property(self._allocated, lambda store, size: vars(store).update(allocated=size))
        setattr(Store, "allocated", allocated)  # noqa: B010 (its declared type is int)
        vars(os).update(statvfs=self._statvfs)
        vars(PLATFORM).update(
            allocate=self._allocate,
            pwritev=self._pwritev,
            fsync=self._delayed(self._real.fsync),
            fdatasync=self._delayed(self._real.fdatasync),
        )

    def _allocated(self, store: Store) -> int:
        return store.end if DiskFaults.load(self._faults).is_full else int(vars(store)["allocated"])

    def _statvfs(self, path: Path | str) -> os.statvfs_result:
        real = self._real_statvfs(path)
        if DiskFaults.load(self._faults).is_full:
            return os.statvfs_result((*real[:3], 0, 0, *real[5:]))  # f_bfree and f_bavail
        return real

    def _allocate(self, descriptor: int, position: int, size: int) -> None:
        self._check_space(descriptor, position + size)
        self._real.allocate(descriptor, position, size)

    def _pwritev(self, descriptor: int, buffers: Sequence[Buffer], position: int) -> int:
        self._check_space(descriptor, position + sum(map(len, buffers)))
        return self._real.pwritev(descriptor, buffers, position)

    def _check_space(self, descriptor: int, end: int) -> None:
        if DiskFaults.load(self._faults).is_full and end > os.fstat(descriptor).st_size:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def _delayed(self, sync: Callable[[int], None]) -> Callable[[int], None]:
        def delayed(descriptor: int) -> None:
            began_s = time.monotonic()
            while (left_s := began_s + DiskFaults.load(self._faults).fsync_delay_s - time.monotonic()) > 0:
                time.sleep(min(left_s, _POLL_S))
            sync(descriptor)

        return delayed


if __name__ == "__main__":
    FaultyDisk(Path(sys.argv[1])).install()
    sys.exit(main(sys.argv[2:]))
