"""A process that reads history: `python -m bench.load.replayer JOB`. It ends when its stdin is closed.

JOB      {"addresses", "target", "bucket"}
order    {"node", "first", "end"}: consume these offsets; with "seconds": again and again, for so long
         {"threads"}: download every object of the bucket, whole, and discard it
answer   {"bytes", "elapsed_s", "cpu_s", "errors"}
"""

from __future__ import annotations

import asyncio
import json
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import Any

import uvloop
from boto3.session import Session

from quorumlog.client import AsyncClient
from quorumlog.client.base.errors import QuorumlogError


async def _consume(client: AsyncClient, topic: str, order: dict[str, Any], counts: Counter[str]) -> None:
    async with client.consumer(topic, start=order["first"], from_node=order["node"]) as consumer:
        async for batch in consumer.batches():
            counts["bytes"] += sum(map(len, filter(None, batch.values)))
            if batch.offsets[-1] + 1 >= order["end"]:
                return


async def _consume_for(client: AsyncClient, topic: str, order: dict[str, Any], counts: Counter[str]) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(order["seconds"]):
            while True:
                try:
                    await _consume(client, topic, order, counts)
                except QuorumlogError:
                    counts["errors"] += 1
                    await asyncio.sleep(1)


def _download(store: Any, url: str, threads: int) -> int:
    bucket, _, prefix = url.removeprefix("s3://").partition("/")

    def size_of(key: str) -> int:
        with closing(store.get_object(Bucket=bucket, Key=key)["Body"]) as body:
            return sum(map(len, body.iter_chunks(1 << 20)))

    pages = store.get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=prefix)
    with ThreadPoolExecutor(threads) as pool:
        return sum(pool.map(size_of, [each["Key"] for page in pages for each in page["Contents"]]))


async def _serve(job: dict[str, Any]) -> None:
    store = Session().client("s3")
    async with AsyncClient(job["addresses"]) as client:
        print("{}", flush=True)
        while line := await asyncio.to_thread(sys.stdin.readline):
            order, counts = json.loads(line), Counter(bytes=0, errors=0)
            began_s, cpu_s = time.perf_counter(), time.process_time()
            if "threads" in order:
                counts["bytes"] = await asyncio.to_thread(_download, store, job["bucket"], order["threads"])
            else:
                await (_consume_for if "seconds" in order else _consume)(client, job["target"], order, counts)
            times = {"elapsed_s": time.perf_counter() - began_s, "cpu_s": time.process_time() - cpu_s}
            print(json.dumps({**counts, **times}), flush=True)


if __name__ == "__main__":
    uvloop.run(_serve(json.loads(sys.argv[1])))
