"""Plain gRPC calls, as any language makes them: Log and Records beside etcd and an empty grpcio server."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, Literal

from bench.cases.writes import PAYLOAD
from bench.limits import echo
from bench.load.h2load import Rpc, successes_per_s
from bench.load.raw_writers import StreamWriter, acknowledged_per_s, writing
from bench.measure import Sample
from bench.peers.etcd_client import bytes_field
from bench.result import Result
from bench.run import Run
from bench.sides import Ours, Side
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import encode_values
from quorumlog.proto.methods import Method
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest, ProduceRecordsRequest, Record

_REPEAT_S: Final = 1.5
_WARM_UP_S: Final = 0.2
_SERIALIZABLE: Final = b"\x38\x01"  # a field of etcd's RangeRequest
_STREAM_PATHS: Final[dict[str, str]] = {
    Method.PRODUCE: Method.PRODUCE_STREAM,
    Method.RECORDS_PRODUCE: Method.RECORDS_PRODUCE_STREAM,
    "/echo/Unary": "/echo/Stream",
}


@dataclass(frozen=True, slots=True)
class Load:
    """Callers that each wait for a response before they send the next request."""

    what: str
    operation: Literal["write", "stale read", "linearizable read"]
    node: Literal["leader", "follower"]
    connections: int = 64
    calls: int = 1  # in flight on each connection
    uses_streams: bool = False  # etcd has no stream of writes, and keeps its unary calls


LOADS: Final = {
    "grpc-leader-64": Load("64 writers at the leader", "write", "leader"),
    "grpc-follower-64": Load("64 writers through a follower", "write", "follower"),
    "grpc-leader-1": Load("one writer at the leader", "write", "leader", connections=1),
    "grpc-follower-1": Load("one writer through a follower", "write", "follower", connections=1),
    "grpc-read-stale": Load("64 readers at a follower", "stale read", "follower"),
    "grpc-read-linearizable": Load("64 linearizable readers at a follower", "linearizable read", "follower"),
    "grpc-connection": Load(
        "64 writers on one connection to the leader", "write", "leader", connections=1, calls=64
    ),
    "grpc-streams": Load(
        "64 streams to the leader, each with one write in flight", "write", "leader", uses_streams=True
    ),
}


async def measured(case: str, run: Run) -> Sequence[Result]:
    """Measure one of LOADS."""
    load = LOADS[case]
    async with run.sides("etcd") as sides, echo() as ports:
        log, records = await _our_rpcs(sides.ours, load)
        rpcs = {sides.ours.name: log, "Records": records}
        for peer in sides.peers:
            rpcs[peer.name] = await etcd_rpc(peer, load)
        if load.node == "leader":
            rpcs["empty grpcio"] = Rpc(f"127.0.0.1:{ports['grpc']}", "/echo/Unary", log.request)
        for rpc in rpcs.values():
            await rate(load, rpc, _WARM_UP_S)
        works = {name: partial(rate, load, rpc, _REPEAT_S) for name, rpc in rpcs.items()}
        series = await run.in_turn(works, warms_up=False)
        run.say("  " + "; ".join(f"{name} {each.value:,.0f}" for name, each in series.items()))
        return [run.result(case, "requests/s", "higher", series, sides, load.what)]


def log_write(address: str, topic: str) -> Rpc:
    """Return the write of one record. The node has to check its batch."""
    header, body = encode_values([PAYLOAD], 0)
    batch = service_pb2.TopicBatch(topic=topic, header=header, body=body)
    return Rpc(address, Method.PRODUCE, service_pb2.ProduceRequest(batches=[batch]).SerializeToString())


async def _our_rpcs(ours: Ours, load: Load) -> tuple[Rpc, Rpc]:
    """Return the request for Log, and that for Records."""
    topic = await ours.target()
    if load.node == "leader":
        address = ours.nodes[await ours.leader()].client_address
    else:
        address = (await ours.followers())[0].client_address
    write = log_write(address, topic)
    if load.operation == "write":
        records = ProduceRecordsRequest(
            topic=topic, records=[Record(value=PAYLOAD)], pipelined=load.uses_streams
        )
        return write, Rpc(address, Method.RECORDS_PRODUCE, records.SerializeToString())
    await write.call()
    await ours.settled()
    fetch = service_pb2.FetchRequest(topic=topic)
    if load.operation == "linearizable read":
        fetch.consistency = service_pb2.CONSISTENCY_LINEARIZABLE
    consume = ConsumeRecordsRequest(topic=topic, offset=0, allow_stale=load.operation == "stale read")
    return Rpc(address, Method.FETCH, fetch.SerializeToString()), Rpc(
        address, Method.RECORDS_CONSUME, consume.SerializeToString()
    )


async def etcd_rpc(etcd: Side, load: Load) -> Rpc:
    """Return the request that does the same work in etcd."""
    leader, follower, *_ = await etcd.addresses()
    address = leader if load.node == "leader" else follower
    key = bytes_field(1, b"key")
    write = Rpc(address, "/etcdserverpb.KV/Put", key + bytes_field(2, PAYLOAD))
    if load.operation == "write":
        return write
    await write.call()
    consistency = _SERIALIZABLE if load.operation == "stale read" else b""
    return Rpc(address, "/etcdserverpb.KV/Range", key + consistency)


async def rate(load: Load, rpc: Rpc, seconds: float) -> Sample:
    """Return the successful requests per second."""
    if load.uses_streams and rpc.path in _STREAM_PATHS:
        stream = replace(rpc, path=_STREAM_PATHS[rpc.path])
        async with writing(StreamWriter, stream, load.connections) as writers:
            await asyncio.sleep(_WARM_UP_S)
            return Sample(await acknowledged_per_s(writers, seconds))
    return Sample(
        await successes_per_s(rpc, seconds, load.connections, f"--max-concurrent-streams={load.calls}")
    )
