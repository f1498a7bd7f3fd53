"""The time until an empty node is a full member of a cluster with a long log.

A new node begins with a state near the end of the log, and copies the segments before it. If the log is
shorter than `log.replay_bytes`, the node gets all entries instead, and applies them. So that setting of the
leader decides which of the two a run measures.
"""

from __future__ import annotations

import asyncio
import os
import random
import shutil
import socket
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from itertools import count, permutations
from pathlib import Path
from typing import Final

from bench import machine
from bench.cases.archive.filling import batch_of, begin_compaction, compacted, end_segment, write
from bench.cases.opening import log_bytes
from bench.cases.pipelined import payloads, produce
from bench.measure import Sample, Series
from bench.plain_copy import copy_s
from bench.result import Limit, Result
from bench.run import AllSeries, Once, Run, Sides
from bench.sides import Ours, environment_of
from quorumlog.local.addresses import free_addresses, free_ports
from quorumlog.local.process import NodeProcess
from quorumlog.proto.peer_pb2 import Hello, PeerMessage
from quorumlog.raft.network.wire import encode
from quorumlog.testing.relay import Relay

_DELAY_S: Final = 0.05  # of each message, so twice for a request and its reply
_JOINED_MS: Final = 3_600_000
_SERVING_S: Final = 30.0
_LOOK_AGAIN_S: Final = 0.02
_SEGMENT_BYTES: Final = 1 << 20
_SHORT_LOG: Final = {
    "log.clean_mb_per_s": "100000",
    "log.clean_undo": "0s",
    "log.replay_bytes": "1MiB",
    "log.segment_bytes": str(_SEGMENT_BYTES),
}
_BATCH: Final = 1_000  # records of 1 KiB
_CALLS: Final = 5  # of 10,000 records of 1 KiB: some 50 MB


async def joins(run: Run) -> Sequence[Result]:
    """Measure joining by files and by entries, near and far, beside plain copies of the same files."""
    if not run.has_room(run.log_bytes):
        return []
    async with run.ours(1) as ours:
        await _fill(ours, run.log_bytes)
        joining = _Joining(run.directory, ours)
        works: dict[str, Once] = {
            "files": partial(joining.join, by_files=True),
            "copy": joining.copy,
            "far files": partial(joining.join, by_files=True, delay_s=_DELAY_S),
            "far copy": partial(joining.copy, delay_s=_DELAY_S),
            "entries": partial(joining.join, by_files=False),
        }
        return _results(run, Sides(ours), await run.in_turn(works, warms_up=False))


async def voter_far(run: Run) -> Sequence[Result]:
    """Measure how fast a distant node copies archive files: as a learner, and as a voter that lacks them."""
    async with run.ours(1, _SHORT_LOG) as ours:
        topic, value = await ours.target(), os.urandom(1024)
        for first in range(0, run.log_bytes >> 10, _BATCH):
            keys = [b"%d" % number for number in range(first, first + _BATCH)]
            await write(ours.client, [batch_of(topic, keys, value)])
        await end_segment(ours.client, _SEGMENT_BYTES)
        await begin_compaction(ours.client, topic)
        await compacted(ours.client, topic, first + _BATCH)
        while await log_bytes(ours) > 4 * _SEGMENT_BYTES:  # noqa: ASYNC110 - the learner would copy it too
            await asyncio.sleep(_LOOK_AGAIN_S)
        learner, voter = Series(), Series()
        joining = _Joining(run.directory, ours)
        for _ in range(run.repeats):
            for series, sample in zip((learner, voter), await joining.copy_archive(), strict=True):
                series.add(sample)
        what = (
            f"{run.log_bytes >> 20} MiB of archive files, from the first one that is requested to the last; "
            f"each message between the nodes takes {_DELAY_S * 1000:g} ms longer"
        )
        both = {ours.name: voter, "learner": learner}
        return [run.result("catch-up-far", "MB/s", "higher", both, Sides(ours), what)]


async def _archive_copied(source: Path, target: Path) -> Sample:
    """Wait until a node has all archive files of another; return the rate since its first file appeared."""
    while not any(target.glob("*.data*")):  # noqa: ASYNC110, ASYNC240 - another process writes them
        await asyncio.sleep(_LOOK_AGAIN_S)
    began_s = time.perf_counter()
    sizes = {path.name: path.stat().st_size for path in source.glob("*.data")}  # noqa: ASYNC240
    while not all((target / name).exists() for name in sizes):  # noqa: ASYNC110
        await asyncio.sleep(_LOOK_AGAIN_S)
    return Sample(sum(sizes.values()) / 1e6 / (time.perf_counter() - began_s))


def _results(run: Run, sides: Sides, series: AllSeries) -> Sequence[Result]:
    name = sides.ours.name
    what = (
        f"a log of {run.log_bytes / (1 << 30):g} GiB on one node; from the request to add an empty node "
        "until it is a full member"
    )
    limit = "a plain copy of the files over the same link, synced"
    far = f"{what}; each message between the nodes takes {_DELAY_S * 1000:g} ms longer"
    near = {name: series["files"], "replay": series["entries"]}
    return [
        run.result("join", "s", "lower", near, sides, what, limit=Limit(series["copy"].value, limit)),
        run.result(
            "join-far",
            "s",
            "lower",
            {name: series["far files"]},
            sides,
            far,
            limit=Limit(series["far copy"].value, limit),
        ),
    ]


async def _fill(ours: Ours, size: int) -> None:
    topic, values = await ours.target(), payloads(1024, compressible=False)
    async with ours.client.producer() as producer:
        while await log_bytes(ours) < size:
            await produce(producer, topic, values, _CALLS)


class _Joining:
    """Adds one node after the other, and removes it again."""

    def __init__(self, directory: Path, ours: Ours) -> None:
        self._directory = directory
        self._ours = ours
        self._old = ours.nodes["n1"]
        self._numbers = count(2)
        self._is_by_files: bool | None = None

    async def join(self, *, by_files: bool, delay_s: float = 0.0) -> Sample:
        """Measure one node, in seconds."""
        await self._have_it_begin(by_files=by_files)
        client = self._ours.client
        async with self._newcomer(delay_s) as (node, address):
            pids = {"old": self._old.pid, "new": node.pid}
            before_s = {name: machine.cpu_s(pid) for name, pid in pids.items()}
            began_s = time.perf_counter()
            await client.add_member(node.node_id, address, timeout_ms=_JOINED_MS)
            elapsed_s = time.perf_counter() - began_s
            figures = {f"cpu_s_{name}": machine.cpu_s(pid) - before_s[name] for name, pid in pids.items()}
            await client.remove_member(node.node_id)
        figures["mb_per_s"] = await log_bytes(self._ours) / 1e6 / elapsed_s
        return Sample(elapsed_s, figures=figures)

    async def copy_archive(self) -> tuple[Sample, Sample]:
        """Measure a distant node while it joins, and again as a voter after its archive files are deleted."""
        client = self._ours.client
        async with self._newcomer(_DELAY_S) as (node, address):
            source, target = (each.data / "group-0" / "archive" for each in (self._old, node))
            joined = client.add_member(node.node_id, address, timeout_ms=_JOINED_MS)
            _, learner = await asyncio.gather(joined, _archive_copied(source, target))
            node.terminate()
            await node.ended(_SERVING_S)
            shutil.rmtree(target)
            node.start()
            voter = await _archive_copied(source, target)
            await client.remove_member(node.node_id)
        return learner, voter

    async def copy(self, delay_s: float = 0.0) -> Sample:
        """Measure a plain copy of the log's files, in seconds."""
        files = sorted((self._old.data / "group-0" / "log").iterdir())
        target = self._directory / "copy"
        hello = b"".join(encode(PeerMessage(hello=Hello(node_id="n1"))))
        with socket.create_server(("127.0.0.1", 0)) as listening:
            addresses = {"n1": "", "n2": f"127.0.0.1:{listening.getsockname()[1]}"}
            async with _apart(delay_s, addresses) as dialled:
                elapsed_s = await copy_s(files, target, listening, dialled["n2"], hello)
        target.unlink()
        return Sample(elapsed_s)

    async def _have_it_begin(self, *, by_files: bool) -> None:
        """Start the old node again if it would do it the other way."""
        if by_files is self._is_by_files:
            return
        self._is_by_files = by_files
        await self._ours.stop("n1")
        self._old.environment = environment_of({"log.replay_bytes": "1MiB" if by_files else "1000GiB"})
        self._ours.start("n1")
        await self._ours.settled()

    @asynccontextmanager
    async def _newcomer(self, delay_s: float) -> AsyncIterator[tuple[NodeProcess, str]]:
        """Start a node that is no member yet; yield it with its address for peers. Remove it at the end."""
        old, (addresses,) = self._old, free_addresses(1)
        node = NodeProcess(f"n{next(self._numbers)}", self._directory, addresses)
        places = {old.node_id: old.peer_address, node.node_id: node.peer_address}
        async with _apart(delay_s, places) as dialled:
            peers = [f"{old.node_id}={dialled[old.node_id]}", f"{node.node_id}={node.peer_address}"]
            node.configure({"cluster": (await self._ours.client.status()).cluster, "peers": peers})
            node.start()
            try:
                async with asyncio.timeout(_SERVING_S):
                    while node.ready() is None:
                        node.check()
                        await asyncio.sleep(_LOOK_AGAIN_S)
                yield node, dialled[node.node_id]
            finally:
                node.kill()
                await node.ended(_SERVING_S)
                shutil.rmtree(node.data, ignore_errors=True)


@asynccontextmanager
async def _apart(delay_s: float, addresses: Mapping[str, str]) -> AsyncIterator[Mapping[str, str]]:
    """Have messages between two nodes take longer; yield the addresses to dial in place of their own."""
    if not delay_s:
        yield addresses
        return
    relay = Relay(random.Random(1))
    dialled = {name: f"127.0.0.1:{port}" for name, port in zip(addresses, free_ports(2), strict=True)}
    for link in permutations(addresses, 2):
        relay.shape(link).delay_s = delay_s
    try:
        for name, address in addresses.items():
            await relay.serve(name, dialled[name], address)
        yield dialled
    finally:
        await relay.close()
