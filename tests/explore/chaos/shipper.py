"""Callers of Records that send ahead on a pipelined stream, with or without a producer."""

import asyncio
import itertools
import time
from dataclasses import replace

import grpc

from tests.explore.chaos.history import Outcome, Write, value_of
from tests.explore.chaos.plain_grpc import RETRIABLE
from tests.support.records import Records, failover_options, info_of, write
from tests.support.tokens import raft_index_of

_TIMEOUT_S = 15.0
_BURSTS = 10  # on one stream
_BURST_REQUESTS_MAX = 40
_IN_DOUBT = "", "OUTCOME_UNKNOWN"


async def work(worker, role):
    """Ship until the run ends. It uses a blocking stub, because grpc.aio loses the reasons of failures."""
    with Records("ipv4:" + ",".join(worker.servers.values()), failover_options()) as records:
        shipper = _Shipper(worker, role, records)
        while not worker.stopping.is_set():
            for each in await asyncio.to_thread(shipper.ship):
                worker.note(each)
        for _, sent in shipper.unanswered:
            worker.note(_ended(sent))


class _Shipper:
    def __init__(self, worker, role, records):
        self._worker, self._role, self._records = worker, role, records
        self._producer_id = b""
        self._sequences = itertools.count(1)
        self._name = role["name"]
        self._number = 0
        self.unanswered = []  # each request, with its entry in the history

    def ship(self):
        """Run one stream, and return the writes whose outcome is settled."""
        settled = []
        try:
            if self._role["is_sequenced"] and not self._producer_id:
                self._producer_id = self._records.open()
            bursts = [self.unanswered] if self.unanswered else [self._burst() for _ in range(_BURSTS)]
            self.unanswered = list(itertools.chain(*bursts))
            for response in self._records.stub.ProduceStream(self._paced(bursts), timeout=_TIMEOUT_S):
                _, sent = self.unanswered.pop(0)
                where = {"offset": response.positions[0].offset, "raft_index": raft_index_of(response.token)}
                settled.append(_ended(sent, outcome=Outcome.OK, duplicate=response.duplicate, **where))
            assert not self.unanswered, "a stream that succeeds must answer every request"
        except grpc.RpcError as error:
            settled += self._settled_by(error)
            time.sleep(0.05)
        return settled

    def _settled_by(self, error):
        info = info_of(error)
        if info.reason == "OUT_OF_SEQUENCE":
            count, outcome = int(info.metadata["expected"]) - self.unanswered[0][0].sequence, Outcome.OK
            assert 0 < count <= len(self.unanswered), error
        elif error.code().name not in (*RETRIABLE, "CANCELLED"):
            raise error
        elif self._role["is_sequenced"]:
            return []
        else:
            self._name = f"{self._role['name']}{self._number}"  # a request in doubt may follow later streams
            count = len(self.unanswered)
            outcome = Outcome.INFO if info.reason in _IN_DOUBT else Outcome.FAIL
        settled, self.unanswered = self.unanswered[:count], self.unanswered[count:]
        return [_ended(sent, outcome=outcome) for _, sent in settled]

    def _paced(self, bursts):
        for burst in bursts:
            yield from (request for request, _ in burst)
            time.sleep(1 / self._role["rate"])

    def _burst(self):
        return [self._request() for _ in range(self._worker.dice.randint(1, _BURST_REQUESTS_MAX))]

    def _request(self):
        name, dice = self._name, self._worker.dice
        topic, partition = dice.choice(self._worker.places)
        values = [value_of(name, self._number + at) for at in range(dice.randint(1, 2))]
        sent = Write(name, topic, partition, self._number, len(values), time.monotonic(), 0.0, Outcome.INFO)
        self._number += len(values)
        request = write(topic, *values, partition=partition, pipelined=True)
        if self._producer_id:
            request.producer_id, request.sequence = self._producer_id, next(self._sequences)
        return request, sent


def _ended(sent, **fields):
    return replace(sent, ended_s=time.monotonic(), **fields)
