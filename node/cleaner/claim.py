"""Detects a second cluster that uses the same objects: a copy of the data directories, or a second restore.

Each leader writes a *claim*, an empty object whose name has its cluster's id and its term, and deletes the
claims of earlier terms. One cluster has one leader per term. So a leader that finds another claim of its own
term or a later one, or of another cluster id, has found a second cluster. It records that in the bucket, and
neither cluster deletes an object until an operator has removed the claims.
"""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from functools import partial
from typing import Final

from quorumlog.node import threads
from quorumlog.node.raft_group.proposals import PROPOSAL_S
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.raft.base.errors import RaftError
from quorumlog.storage.archive.remote_file import claims_of
from quorumlog.storage.errors import StorageError, StoreUnavailable

CHECK_S: Final = 10.0  # well below the time for which a new leader's claim must stand before it deletes
_DISPUTE: Final = "several-clusters"


class Claim:
    """One leader's claim to the cluster's folder in the bucket."""

    def __init__(self, raft_group: RaftGroup) -> None:
        """Call it on the leader."""
        self.is_disputed = False
        self.is_store_down = False  # the last listing failed
        self._consensus = raft_group.consensus
        self._bucket = raft_group.reader.store.bucket
        self._term = raft_group.consensus.term
        self._prefix = claims_of(raft_group.machine.object_folder)
        self._cluster = f"{self._prefix}{raft_group.machine.birth_id.hex()}"
        self._name = f"{self._cluster}-{self._term}-{raft_group.reader.store.client_id}"
        self._since_s = math.inf  # when it became the only claim

    async def watch(self) -> None:
        """Check the claims until cancelled, so that a new copy is stopped before its first deletion."""
        while True:
            with suppress(StorageError):  # the next sweep reports it
                await self._check()
            await asyncio.sleep(CHECK_S)

    async def require(self, age_s: float) -> None:
        """Return once this claim has been the only one for `age_s`. Raises StorageError."""
        await self._check()
        while (left_s := self._since_s + age_s - asyncio.get_running_loop().time()) > 0:
            await asyncio.sleep(min(left_s, age_s))
            await self._check()

    async def _check(self) -> None:
        bucket, request = self._bucket, threads.in_own_thread
        try:
            listed = await request(lambda: [each for page in bucket.versions(self._prefix) for each in page])
        except StorageError:
            self.is_store_down = True
            raise
        self.is_store_down = False
        current = {each.name for each in listed if each.is_current and not self._is_earlier(each.name)}
        self.is_disputed = bool(current - {self._name})
        if current != {self._name}:
            self._since_s = math.inf
        if self.is_disputed:
            if self._prefix + _DISPUTE not in current and await self._is_leader():
                await request(partial(bucket.write, self._prefix + _DISPUTE, b""))
            advice = f"stop one of the two for good, then delete the objects {bucket.where(self._prefix)}*"
            raise StoreUnavailable(f"a second cluster uses the same objects; {advice}")
        if not current:
            await request(partial(bucket.write, self._name, b""))
        self._since_s = min(self._since_s, asyncio.get_running_loop().time())
        for each in listed:
            if self._is_earlier(each.name):
                await request(partial(bucket.delete, each.name, each.version_id))

    def _is_earlier(self, name: str) -> bool:
        term = name.removeprefix(f"{self._cluster}-").partition("-")[0]
        return term.isdecimal() and int(term) < self._term

    async def _is_leader(self) -> bool:
        """Ask a majority, because a deposed leader would take its successor for a second cluster."""
        with suppress(RaftError):
            await self._consensus.read_index(PROPOSAL_S)
            return self._consensus.is_leader and self._consensus.term == self._term
        return False
