"""A caller of Records, with only a generated stub and the documented channel settings."""

import asyncio
import itertools
import json
import time
from dataclasses import replace

import grpc

from quorumlog.proto.records_pb2 import ConsumeRecordsRequest
from quorumlog.proto.records_pb2_grpc import RecordsStub
from tests.explore.chaos.history import Outcome, Read, Write, runs_of, value_of
from tests.support.records import SERVICE_CONFIG, failover_options, write
from tests.support.tokens import raft_index_of

RETRIABLE = json.loads(SERVICE_CONFIG.read_text())["methodConfig"][0]["retryPolicy"]["retryableStatusCodes"]
_TIMEOUT_S = 5.0


async def work(worker, role):
    """Write idempotently, and read each write back. An error that is not retriable ends the run."""
    name, number = role["name"], 0
    target = "ipv4:" + ",".join(worker.servers.values())
    async with grpc.aio.insecure_channel(
        target, [*failover_options(), ("grpc.enable_http_proxy", 0)]
    ) as channel:
        stub = RecordsStub(channel)
        opened = await _repeated(worker, stub.Produce, write("", open_producer=True))
        for sequence in itertools.count(1):
            if worker.stopping.is_set():
                return
            topic, partition = worker.dice.choice(worker.places)
            values = [value_of(name, number + at) for at in range(worker.dice.randint(1, 5))]
            sent = Write(name, topic, partition, number, len(values), time.monotonic(), 0.0, Outcome.INFO)
            request = write(
                topic, *values, partition=partition, producer_id=opened.producer_id, sequence=sequence
            )
            response = await _repeated(worker, stub.Produce, request)
            sent = replace(sent, ended_s=time.monotonic())
            if response is None:
                worker.note(sent)
                return
            offset, index = response.positions[0].offset, raft_index_of(response.token)
            sent = replace(
                sent, outcome=Outcome.OK, offset=offset, raft_index=index, duplicate=response.duplicate
            )
            worker.note(sent)
            await _read_back(worker, stub, sent, worker.dice.choice([[], [response.token]]))
            number += len(values)
            await worker.pause(worker.dice.expovariate(role["rate"]))


async def _read_back(worker, stub, sent, after):
    request = ConsumeRecordsRequest(
        topic=sent.topic, partition=sent.partition, offset=sent.offset, after=after
    )
    invoked_s = time.monotonic()
    response = await _repeated(worker, stub.Consume, request)
    if response is not None:
        runs = runs_of((each.offset, each.value) for each in response.records)
        asked = ("session", sent.raft_index) if after else ("linearizable", 0)
        seen = raft_index_of(response.token), response.end_offset
        worker.note(Read(sent.producer, "", *sent.place, invoked_s, time.monotonic(), runs, *asked, *seen))


async def _repeated(worker, method, request):
    """Return the response, or None if the run ends first."""
    while not worker.stopping.is_set():
        try:
            return await method(request, timeout=_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            if error.code().name not in RETRIABLE:
                raise
        await asyncio.sleep(0.05)
    return None
