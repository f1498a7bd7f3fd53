"""One gRPC stream that sends ahead, as a log shipper does, beside etcd and an empty grpcio server."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, Literal

from bench.cases.plain_grpc import LOADS, etcd_rpc, log_write, rate
from bench.cases.writes import PAYLOAD
from bench.limits import echo
from bench.load.h2load import Rpc, streamed_s
from bench.measure import Sample
from bench.result import Result
from bench.run import Once, Run
from bench.sides import Ours
from quorumlog.proto.methods import Method
from quorumlog.proto.records_pb2 import (
    ConsumeRecordsRequest,
    ConsumeRecordsResponse,
    ProduceRecordsRequest,
    ProduceRecordsResponse,
    Record,
)

_ETCD_LOAD: Final = LOADS["grpc-connection"]  # etcd has no stream of writes
_ETCD_S: Final = 1.5


@dataclass(frozen=True, slots=True)
class Stream:
    """What one stream sends."""

    what: str
    kind: Literal["plain", "sequenced", "batches"]
    node: Literal["leader", "follower"] = "leader"
    requests: int = 12_000
    records: int = 1  # in each request


STREAMS: Final = {
    "stream-leader": Stream("`Records` at the leader", "plain"),
    "stream-follower": Stream("`Records` through a follower", "plain", "follower"),
    "stream-sequenced-leader": Stream("`Records` with a producer, at the leader", "sequenced"),
    "stream-sequenced-follower": Stream(
        "`Records` with a producer, through a follower", "sequenced", "follower"
    ),
    "stream-log-leader": Stream("`Log` at the leader", "batches"),
    "stream-log-follower": Stream("`Log` through a follower", "batches", "follower"),
    "stream-100": Stream(
        "`Records` at the leader, 100 records per request", "plain", requests=2_000, records=100
    ),
}


async def measured(run: Run) -> Sequence[Result]:
    """Measure all STREAMS, in turn with the peers."""
    async with run.sides("etcd") as sides, echo() as ports:
        ours = sides.ours
        others: dict[str, Once] = {"empty grpcio": partial(_echoed, f"127.0.0.1:{ports['grpc']}")}
        for peer in sides.peers:
            others[peer.name] = partial(rate, _ETCD_LOAD, await etcd_rpc(peer, _ETCD_LOAD), _ETCD_S)
        series = await run.in_turn(
            others | {case: partial(_stored, ours, each) for case, each in STREAMS.items()}
        )
        peers = {name: series[name] for name in others}
        return [
            run.result(case, "records/s", "higher", {ours.name: series[case], **peers}, sides, each.what)
            for case, each in STREAMS.items()
        ]


async def _echoed(address: str) -> Sample:
    count = STREAMS["stream-leader"].requests
    return Sample(count / await streamed_s(address, "/echo/Stream", [PAYLOAD] * count))


async def _stored(ours: Ours, stream: Stream) -> Sample:
    topic = await ours.target()
    node = ours.nodes[await ours.leader()] if stream.node == "leader" else (await ours.followers())[0]
    address = node.client_address
    path = Method.PRODUCE_STREAM if stream.kind == "batches" else Method.RECORDS_PRODUCE_STREAM
    seconds = await streamed_s(address, path, await _requests(stream, address, topic))
    at_end = ConsumeRecordsRequest(topic=topic, from_end=True).SerializeToString()
    stored = ConsumeRecordsResponse.FromString(
        await Rpc(address, Method.RECORDS_CONSUME, at_end).call()
    ).end_offset
    assert stored == stream.requests * stream.records, f"the stream has stored {stored} records"
    return Sample(stored / seconds)


async def _requests(stream: Stream, address: str, topic: str) -> list[bytes]:
    if stream.kind == "batches":
        return [log_write(address, topic).request] * stream.requests
    request = ProduceRecordsRequest(
        topic=topic, records=[Record(value=PAYLOAD)] * stream.records, pipelined=True
    )
    if stream.kind == "plain":
        return [request.SerializeToString()] * stream.requests
    opening = Rpc(
        address, Method.RECORDS_PRODUCE, ProduceRecordsRequest(open_producer=True).SerializeToString()
    )
    request.producer_id = ProduceRecordsResponse.FromString(await opening.call()).producer_id
    requests = []
    for _ in range(stream.requests):
        request.sequence += 1
        requests.append(request.SerializeToString())
    return requests
