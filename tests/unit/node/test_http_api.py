"""Writes and reads under /v1."""

from __future__ import annotations

import asyncio
import json
from base64 import b64decode

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorumlog.client import AsyncClient
from quorumlog.node.http.api import exchange, fields
from quorumlog.node.http.api.scanner import DEPTH_MAX, Scanner
from quorumlog.proto import records_pb2
from quorumlog.raft.base.errors import Busy, NoSpace, OutcomeUnknown
from tests.support.local_node import batch_of
from tests.support.node.http_api import ENABLED, JSON, RECORDS, Raw, api, post, read, refusal, values
from tests.support.waiting import until
from tests.support.web import get

__all__ = ["api"]

POST = f"POST {RECORDS} HTTP/1.1"
CHUNKED = JSON | {"Transfer-Encoding": "chunked"}


async def stored(node):
    return [b64decode(each["value"]) for each in (await read(node, encoding="base64")).json["records"]]


def test_every_field_of_the_service_has_its_name_over_http():
    for_libraries = {"single_partition", "with_append_times", "linearizable", "require_current"}
    for table, message, elsewhere in (
        (fields.PRODUCE_BODY, records_pb2.ProduceRecordsRequest, {"topic", "open_producer", "pipelined"}),
        (fields.CONSUME_QUERY, records_pb2.ConsumeRecordsRequest, {"topic", "encoding", *for_libraries}),
        (fields.RECORD, records_pb2.Record, {"append_time_ms", "key_base64", "value_base64"}),
    ):
        assert set(table) ^ set(message.DESCRIPTOR.fields_by_name) == elsewhere


async def test_a_follower_forwards_a_write_and_its_retry_is_stored_once(api, start_node):
    follower = await start_node("n2", leads=False, **ENABLED)
    follower.follow(api)
    api.raft_group.machine.membership = b"known"
    record = {"key": "k", "value": "caffè", "headers": [{"name": "é", "value": ""}], "timestamp_ms": 5}
    body = (await post(follower, {}, "/v1/producers")).json | {"sequence": 1, "records": [record]}
    first = (await post(follower, body)).json
    assert (await post(api, body)).json == first | {"duplicate": True}
    page = (await read(follower, offset=0, after=first["token"])).json
    assert page["records"] == [record | first["positions"][0]]
    assert refusal(await post(api, body | {"sequence": 3})) == (409, "OUT_OF_SEQUENCE")
    follower.engine.lose_leader()
    follower.engine.unconfirmed = 10**6
    assert (await read(follower)).status == 503
    assert (await read(follower, allow_stale="true")).json["records"] == page["records"]


async def test_bytes_that_do_not_fit_the_encoding_come_as_base64(api):
    record = {"key": "/w==", "value": "7aCA", "headers": [{"name": "h", "value": "/g=="}]}
    await post(api, {"records": [record]}, encoding="base64")
    named = {"key_base64": "/w==", "value_base64": "7aCA", "headers": [{"name": "h", "value_base64": "/g=="}]}
    await post(api, {"records": [named]})
    for encoding, expected in (("text", named), ("json", named), ("base64", record)):
        records = (await read(api, encoding=encoding)).json["records"]
        for each in records:
            del each["partition"], each["offset"], each["timestamp_ms"]
        assert records == [expected] * 2


async def test_json_values_keep_their_digits_and_null_is_no_tombstone(api):
    texts = [b"1.10", b"[1e400, 18446744073709551616]", rb'{"a":1,"a":"\ud83d\ude00"}', b"null"]
    body = b'{"records": [%b]}' % b",".join(b'{"value": %b }' % each for each in texts)
    await post(api, body, encoding="json")
    assert await stored(api) == texts
    await post(api, {"records": [{"key": "k"}]}, encoding="json")
    await post(api, values(None))
    answer = await read(api, encoding="json")
    assert all(b'"value":%b,' % each in answer.body for each in texts)
    assert ["value" in each for each in answer.json["records"]] == [True] * 4 + [False] * 2


async def test_a_value_that_is_not_json_is_neither_written_nor_read_as_json(api):
    deep = b"[" * (DEPTH_MAX + 1) + b"]" * (DEPTH_MAX + 1)
    texts = [b"", b"NaN", b"[-Infinity]", b'1,"offset":9', b"{}{}", b"01", rb'["\ud800"]', deep, b"[" * 9000]
    for text in texts:
        assert (await post(api, b'{"records":[{"value":%b}]}' % text, encoding="json")).status == 400
    await api.produce(batch_of("orders", texts))
    records = (await read(api, encoding="json")).json["records"]
    assert [b64decode(each["value_base64"]) for each in records] == texts


class Unlimited:
    async def spend(self, work_us):
        pass


@pytest.mark.slow
@settings(max_examples=200)
@given(st.lists(st.sampled_from([*'[]{},: \n"\\-01.e', '"a"', '"a":', "null", "[1]", "{}"]), max_size=6))
def test_the_scanner_accepts_what_the_standard_parser_does(parts):
    async def scan(text):
        scanner = Scanner(text.encode(), Unlimited())
        value = await scanner.value()
        scanner.end()
        return value.decode()

    for template in ("%s", "[%s]", "{%s}", "[%s" + " " * 9000 + "]", '{"a":%s' + " " * 9000 + "}"):
        text = template % "".join(parts)
        try:
            json.loads(text)
        except ValueError:
            with pytest.raises(ValueError, match="char"):
                asyncio.run(scan(text))
        else:
            assert asyncio.run(scan(text)) == text.strip()


async def test_bad_input_is_refused_with_the_name_of_its_field(api):
    for body, field in (
        (b"\xff", "body"),
        (b"[]", "body"),
        (b'{"records":[{}]} x', "body"),
        (b'{"records":[{}],"records":[{}]}', "records"),
        ({}, "records"),
        ({"records": None}, "records"),
        ({"records": [None]}, "records"),
        (b'{"records":[{"value":"a","value":null}]}', "records[0].value"),
        ({"records": [{"headers": [{"name": None}]}]}, "records[0].headers[0].name"),
        ({"records": [{"partition": 0, "offset": None}]}, "records[0].partition"),
        ({"records": [{"offset": 0}]}, "records[0].offset"),
        (values(), "records"),
        (values("a", 1), "records[1].value"),
        (values("\ud800"), "records[0].value"),
        (values("a", partition=-1), "partition"),
        (values("a", partition=True), "partition"),
        (values("a", producer_id="!"), "producer_id"),
        ({"records": [{"vaule": "a"}]}, "records[0].vaule"),
        ({"records": [{"value": "a", "value_base64": "YQ=="}]}, "records[0].value_base64"),
        ({"records": [{"key_base64": "Y Q=="}]}, "records[0].key_base64"),
        ({"records": [{"headers": [{}]}]}, "records[0].headers[0].name"),
    ):
        answer = await post(api, body)
        assert (answer.status, answer.json["message"].partition(":")[0]) == (400, field)
    for query in (
        "ofset=1",
        "offset=",
        "offset=0&offset=0",
        "offset=0&from_end=true",
        "encoding=x",
        "after=a",
    ):
        answer = await get(api.node.http_address, f"{RECORDS}?{query}")
        assert answer.status == 400
        assert answer.json["message"].startswith(query.partition("=")[0])
    assert await stored(api) == []


async def test_errors_have_the_usual_status_codes(api):
    assert refusal(await read(api, "/v1/topics/none/records")) == (404, "UNKNOWN_TOPIC")
    assert refusal(await read(api, "/v1/none")) == (404, "BAD_REQUEST")
    assert refusal(await read(api, offset=1)) == (416, "OFFSET_OUT_OF_RANGE")
    answer = await read(api, "/v1/producers")
    assert (answer.status, answer.headers["allow"]) == (405, "POST")
    answer = await post(api, values("a", expected_end_offset=1))
    assert (answer.status, answer.json["metadata"]["actual"]) == (409, "0")
    for failure, status, pause in ((Busy, 429, "1"), (NoSpace, 503, "1"), (OutcomeUnknown, 504, None)):
        api.engine.failures.append(failure("planted"))
        answer = await post(api, values("a"))
        assert (answer.status, answer.headers.get("retry-after")) == (status, pause)


async def test_quotas_apply_across_connections(api):
    async with AsyncClient(api.address) as client:
        await client.set_quota("*", produce_bytes_per_s=10, consume_bytes_per_s=10)
    assert [(await post(api, values("x" * 9000))).status for _ in range(2)] == [200, 429]
    assert [(await read(api)).status for _ in range(2)] == [200, 429]


@pytest.mark.slow
async def test_a_large_body_is_refused_before_it_ends(api):
    size = exchange.BODY_BYTES_MAX + 1
    async with Raw(api, POST, JSON | {"Content-Length": size, "Expect": "100-continue"}) as raw:
        assert await raw.status() == 413
    async with Raw(api, POST, CHUNKED) as raw:
        raw.writer.write(b"%x\r\n%b" % (size, b" " * size))
        assert await raw.status() == 413
    assert (await post(api, b" " * 3 * size)).status == 413, "also for a client that first sends all"


async def test_a_body_waits_for_the_memory_that_another_frees_by_leaving(api):
    budget = api.http._api._runner.admission.memory
    budget.large.limit_bytes = 1
    headers = CHUNKED | {"Expect": "100-continue"}
    async with Raw(api, POST, headers) as first:
        assert await first.status() == 100
        async with Raw(api, POST, headers) as second:
            await until(lambda: budget.waiting_count == 1)
            first.writer.close()
            assert await second.status() == 100
            second.writer.write(b'10\r\n{"records":[{}]}\r\n0\r\n\r\n')
            assert await second.status() == 200


async def test_a_stalled_body_times_out(api, monkeypatch):
    monkeypatch.setattr(exchange, "REQUEST_S", 0.01)
    async with Raw(api, POST, JSON | {"Content-Length": 9}) as raw:
        assert await raw.status() == 408


@pytest.mark.parametrize("is_answered", [False, True])
async def test_a_broken_chunk_of_a_refused_request_logs_no_error(api, caplog, is_answered):
    async with Raw(api, "POST /v1/none HTTP/1.1", CHUNKED) as raw:
        if is_answered:
            assert await raw.status() == 404
        raw.writer.write(b"no size\r\n")
        await raw.rest()
    assert not [each for each in caplog.records if each.levelname == "ERROR"]


async def test_a_long_poll_ends_with_its_connection(api, caplog):
    async with Raw(api, f"GET {RECORDS}?max_wait_ms=60000 HTTP/1.1", {}):
        await until(api.raft_group.tails.is_awaited)
    await until(lambda: not api.http._server._state.tasks)
    assert not [each for each in caplog.records if each.levelname == "ERROR"]


@pytest.mark.slow
async def test_an_unread_response_is_charged_as_json_and_its_client_gives_way(api):
    budget = api.http._api._budget
    budget.limit_bytes = 7_000_000
    await api.produce(batch_of("orders", [bytes(1_000_000)]))
    async with Raw(api, f"GET {RECORDS} HTTP/1.1", {}) as stalled:
        assert await stalled.status() == 200
        assert budget.held_bytes > 6_000_000
        assert await stored(api) == [bytes(1_000_000)]
