"""Single writes of the Records service over HTTP, beside the same writes over gRPC."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Final

from bench.cases.plain_grpc import Load
from bench.load.h2load import Rpc, json_posts_per_s, successes_per_s
from bench.measure import Sample
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import USUAL, Ours
from quorumlog.proto.methods import Method
from quorumlog.proto.records_pb2 import ProduceRecordsRequest, Record

_REPEAT_S: Final = 1.0
_VALUE: Final = "x" * 100

LOADS: Final = {
    "http-leader-1": Load("one writer at the leader", "write", "leader", connections=1),
    "http-leader-64": Load("64 writers at the leader", "write", "leader"),
    "http-follower-64": Load("64 writers through a follower", "write", "follower"),
}


async def beside_grpc(run: Run) -> Sequence[Result]:
    """Measure all of LOADS on one cluster."""
    async with run.ours(settings={**USUAL, "http.records": "true"}) as ours:
        return [await _measured(case, run, ours) for case in LOADS]


async def _measured(case: str, run: Run, ours: Ours) -> Result:
    load = LOADS[case]
    topic = await ours.target()
    node_id = await ours.leader()
    if load.node == "follower":
        node_id = (await ours.followers())[0].node_id
    addresses = ours.nodes[node_id].addresses

    async def over_http() -> Sample:
        url = f"http://{addresses.http}/v1/topics/{topic}/records"
        body = json.dumps({"records": [{"value": _VALUE}]}).encode()
        return Sample(await json_posts_per_s(url, body, _REPEAT_S, load.connections))

    async def over_grpc() -> Sample:
        request = ProduceRecordsRequest(topic=topic, records=[Record(value=_VALUE.encode())])
        rpc = Rpc(addresses.client, Method.RECORDS_PRODUCE, request.SerializeToString())
        return Sample(await successes_per_s(rpc, _REPEAT_S, load.connections, "--max-concurrent-streams=1"))

    series = await run.in_turn({ours.name: over_http, "gRPC": over_grpc})
    return run.result(case, "requests/s", "higher", series, Sides(ours, [], []), load.what)
