"""One write at a time as in production: mutual TLS, access control, a quota, and sampled traces."""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Final

from bench.load.tracing import SHARE, sending_traces
from bench.load.workers import Workers, client_cores, workers
from bench.measure import Sample
from bench.peers.nats import NatsCluster
from bench.peers.processes import Missing
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Ours, Side, our_side
from quorumlog.client import Tls
from quorumlog.local.authority import Authority

_COUNT: Final = 500  # so that each repeat has traced writes
_CLIENT: Final = "shop"
_NEVER_REACHED: Final = 1 << 30


async def awaited(run: Run) -> Sequence[Result]:
    """Measure it beside a bare cluster and NATS. Each client has a process, since tracing is global."""
    async with AsyncExitStack() as stack:

        async def writing(side: Side, tls: Tls | None = None, *, traces: bool = False) -> Workers:
            job: dict[str, object] = {"job": "write", "kind": side.kind, "target": await side.target()}
            job |= {"addresses": await side.addresses(), "connections": 1, "traces": traces}
            job["tls"] = tls and [str(each) for each in (tls.ca, tls.cert, tls.key)]
            return await stack.enter_async_context(workers(1, job))

        clients = {"bare write": await writing(await stack.enter_async_context(run.ours()))}
        await stack.enter_async_context(sending_traces())
        ours = await stack.enter_async_context(our_side(stack.enter_context(run.new_directory()), tls=True))
        clients[ours.name] = await writing(ours, await _restrict(ours), traces=True)
        sides = Sides(ours, absent=["nats left out"])
        if "nats" in run.peers:
            try:
                nats = NatsCluster(stack.enter_context(run.new_directory()), sync=True, secure=True)
            except Missing as missing:
                sides = Sides(ours, absent=[f"nats left out: {missing}"])
            else:
                sides = Sides(ours, [await stack.enter_async_context(nats)])
                clients[nats.name] = await writing(nats, nats.tls)
        series = await run.in_turn({name: partial(_once, each) for name, each in clients.items()})
        what = (
            f"100 B, one at a time, {_COUNT} per repeat; value is the median latency; mutual TLS, a grant "
            f"for the topic, a quota that is not reached, {SHARE:.0%} of the writes traced; bare write: "
            "none of these"
        )
        return [run.result("produce-production", "ms", "lower", series, sides, what)]


async def _restrict(ours: Ours) -> Tls:
    """Return the certificate of a client that may only produce, under a quota."""
    authority = Authority(ours.nodes.directory / "certs")
    files = authority.make_client(_CLIENT)
    await ours.client.grant("local", ["admin", "produce", "consume"])
    await ours.client.grant(_CLIENT, ["produce"], topics=["bench-*"])
    await ours.client.set_quota(_CLIENT, produce_bytes_per_s=_NEVER_REACHED, requests_per_s=_NEVER_REACHED)
    await ours.settled()
    return Tls(authority.certificate_file, files.certificate, files.key)


async def _once(client: Workers) -> Sample:
    answers = await client.all({"count": _COUNT, "most_s": 5.0})
    times_s = answers[0]["times_s"]
    return Sample(statistics.median(times_s) * 1000, times_s, client_cores(answers))
