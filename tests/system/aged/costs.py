"""Prints the cost of each request and duty as JSON: python -m tests.system.aged.costs DIRECTORY FILES.

It runs outside pytest, whose invariant checks walk over all groups after each change.
"""

from __future__ import annotations

import asyncio
import cProfile
import json
import re
import sys
import threading
from collections import Counter
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from unittest.mock import patch

from bench.aged_cluster import SETTINGS, aged_cluster
from quorumlog.node.assembly import assemble
from quorumlog.node.config import node_config
from quorumlog.node.http.listener import HttpListener
from quorumlog.storage.disk.files import OsFile
from tests.system.aged.requests import requests, transact

COUNTED = re.compile("storage/(view|catalogue|archive|sealed|derived)|node/cleaner/|aborted|transaction")
DUTY_S = 1.2  # each duty works at least once a second


@contextmanager
def counted(log):
    """Count the use of sealed files from all threads, and the event loop's calls for lookups."""
    cost, is_sealed, loop_thread = Counter(opens=0, bytes=0, blocking=0), {}, threading.get_ident()
    open_file, pread = OsFile.__init__, OsFile.pread

    def add(file, kind, amount):
        if is_sealed.get(id(file)):
            cost[kind] += amount
            cost["blocking"] += threading.get_ident() == loop_thread

    def opened(file, path, *arguments, **options):
        open_file(file, path, *arguments, **options)
        is_sealed[id(file)] = path.suffix == ".data" or (
            path.stem.isdigit() and int(path.stem) < log.bases[-1]
        )
        add(file, "opens", 1)

    def read(file, size, position):
        add(file, "bytes", size)
        return pread(file, size, position)

    for cache in (log.offset_indexes._open, log.archive._open, log._sealed._open):
        cache.clear()
    cold_disk = patch.multiple(OsFile, __init__=opened, pread=read, pread_cached=lambda *_: None)
    with cold_disk, cProfile.Profile(builtins=False, subcalls=False) as profile:
        yield cost
    cost["calls"] = sum(
        each.callcount for each in profile.getstats() if COUNTED.search(each.code.co_filename)
    )


async def costs_with(directory, files):
    async with aged_cluster(directory, files, each_round=transact) as aged:
        process = aged.ours.nodes["n1"]
    assert min(len(list(process.data.rglob(each))) for each in ("*.log", "*.data")) >= files
    given = node_config._from_file(process.config) | node_config.known(SETTINGS, "test")
    node = await assemble(node_config.build(given))
    await node.start()
    try:
        await node.until_leading()
        return await costs_of(node, process.addresses, (aged.archived_ms, aged.logged_ms))
    finally:
        await node.stop()


async def costs_of(node, addresses, times_ms):
    log, leader_tasks, cleaner = node._parts.raft_group.log, node.services.leader_tasks, node.services.cleaner
    costs = {}

    async def passes(count):
        wanted = cleaner.stats.passes + count
        while cleaner.stats.passes < wanted:  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    async def measure(name, work):
        with counted(log) as costs[name]:
            print(name, file=sys.stderr)
            await asyncio.wait_for(work(), 60)

    await measure("start", partial(passes, 2))
    await measure("duty Cleaner", partial(passes, 1))
    leader_tasks.stop()
    await measure("Raft's upkeep", partial(asyncio.sleep, DUTY_S))
    for leader_task in leader_tasks._leader_tasks.values():
        if leader_task is not cleaner:  # it would react to the requests below
            leader_tasks._tasks.append(asyncio.create_task(leader_task.lead()))
            await measure(f"duty {type(leader_task).__name__}", partial(asyncio.sleep, DUTY_S))
    routes = next(each for each in node._parts.listeners if isinstance(each, HttpListener))._handlers
    for name, request in requests(addresses, routes, times_ms).items():
        await measure(name, partial(asyncio.to_thread, request))
    return costs


if __name__ == "__main__":
    with patch("quorumlog.node.cleaner.cleaner._SHARE", 1):  # profiling would stretch its pauses
        print(json.dumps(asyncio.run(asyncio.wait_for(costs_with(Path(sys.argv[1]), int(sys.argv[2])), 500))))
