"""The Records service beside the batch API, both through generated stubs.

Requests are built beforehand and batches stay undecoded, so the batch API is not charged for the work that it
leaves to its caller.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

import grpc
from google.protobuf.message import Message

from bench.cases.writes import PAYLOAD
from bench.measure import Sample, closed_loop
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Ours, log_stub
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import encode_values
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest, ProduceRecordsRequest, Record
from quorumlog.proto.records_pb2_grpc import RecordsStub

_COUNTS: Final = 1, 1_000
NAMES: Final = tuple(
    f"records-{verb}-{count}" for count in _COUNTS for verb in ("produce", "consume", "stale")
)
_CALLS: Final = 300
_REPEAT_S_MAX: Final = 0.3


async def beside_batches(run: Run) -> Sequence[Result]:
    """Measure one caller that writes at the leader, and reads at a follower."""
    async with run.ours() as ours:
        return [result for count in _COUNTS for result in await _measured(run, ours, count)]


async def _measured(run: Run, ours: Ours, count: int) -> list[Result]:
    topic = await ours.target()
    leader = ours.nodes[await ours.leader()].client_address
    follower = (await ours.followers())[0].client_address

    async def compare(verb: str, address: str, request: Message, batch_request: Message) -> Result:
        method, batch_method = ("Produce", "Produce") if verb == "produce" else ("Consume", "Fetch")
        async with grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
            records = getattr(RecordsStub(channel), method)  # type: ignore[no-untyped-call]
            batches = getattr(log_stub(channel), batch_method)
            series = await run.in_turn(
                {
                    ours.name: partial(_rate, records, request, count),
                    f"Log/{batch_method}": partial(_rate, batches, batch_request, count),
                }
            )
        what = f"one call at a time, with {count:,} records of 100 B"
        return run.result(f"records-{verb}-{count}", "records/s", "higher", series, Sides(ours), what)

    header, body = encode_values([PAYLOAD] * count, 0)
    batch = service_pb2.TopicBatch(topic=topic, header=header, body=body)
    write = ProduceRecordsRequest(topic=topic, records=[Record(value=PAYLOAD)] * count)
    results = [await compare("produce", leader, write, service_pb2.ProduceRequest(batches=[batch]))]
    for verb, consistency in (("consume", "CONSISTENCY_LINEARIZABLE"), ("stale", "CONSISTENCY_COMMITTED")):
        read = ConsumeRecordsRequest(topic=topic, offset=0, max_records=count, allow_stale=verb == "stale")
        fetch = service_pb2.FetchRequest(topic=topic, max_bytes=1, consistency=consistency)  # one batch
        results.append(await compare(verb, follower, read, fetch))
    return results


async def _rate(method: Any, request: Message, count: int) -> Sample:
    loop = await closed_loop(partial(method, request), _CALLS, most_s=_REPEAT_S_MAX)
    return Sample(count * loop.per_s, loop.times_s)
