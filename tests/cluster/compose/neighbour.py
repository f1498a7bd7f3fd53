"""Runs in a container beside the nodes. It writes each line of its input over gRPC and over HTTP."""

import json
import sys
import time
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

import grpc

from quorumlog.proto.records_pb2 import ProduceRecordsRequest
from quorumlog.proto.records_pb2_grpc import RecordsStub

TIMEOUT_S = 60


def post(url, body):
    request = Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
    deadline_s = time.monotonic() + TIMEOUT_S
    while True:
        try:
            with build_opener(ProxyHandler({})).open(request, timeout=5) as response:
                return json.load(response)
        except OSError as error:
            if time.monotonic() > deadline_s or (isinstance(error, HTTPError) and error.code < 500):
                raise
            time.sleep(0.1)


def main(target, url, options, topic):
    log = RecordsStub(grpc.insecure_channel(target, [tuple(each) for each in json.loads(options)]))
    producer_id = log.Produce(ProduceRecordsRequest(open_producer=True), timeout=TIMEOUT_S).producer_id
    producer = post(f"{url}/v1/producers", {})
    for sequence, line in enumerate(map(str.strip, sys.stdin), 1):
        request = ProduceRecordsRequest(topic=topic, producer_id=producer_id, sequence=sequence)
        request.records.add(value=f"grpc {line}".encode())
        log.Produce(request, timeout=TIMEOUT_S)
        body = producer | {"sequence": sequence, "records": [{"value": f"http {line}"}]}
        post(f"{url}/v1/topics/{topic}/records", body)
        print("stored", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
