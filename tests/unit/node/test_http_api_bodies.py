"""The bodies that ordinary HTTP clients send: with nulls, copied from a read, compressed or malformed."""

from __future__ import annotations

import asyncio
import gzip
import json
import random

import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.http.api.exchange import BODY_BYTES_MAX
from tests.support.node.http_api import JSON, RECORDS, Raw, api, post, read, refusal, values
from tests.support.waiting import until

__all__ = ["api"]

ENCODINGS = "text", "base64", "json"
GZIP = {"Content-Encoding": "gzip"}
CHUNKED = JSON | {"Transfer-Encoding": "chunked"}


def compressed(body, padded_to=0):
    return gzip.compress(json.dumps(body).encode().ljust(padded_to), 1)


async def contents(node, path=RECORDS, **query):
    records = (await read(node, path, **query)).json["records"]
    for record in records:
        del record["partition"], record["offset"]
    return records


@pytest.mark.parametrize("encoding", ENCODINGS)
async def test_a_null_field_is_absent(api, encoding):
    record = dict.fromkeys(
        ["key", "key_base64", "value_base64", "headers", "timestamp_ms", "partition", "offset"]
    )
    header = {"name": "h", "value": None, "value_base64": None}
    body = dict.fromkeys(["partition", "expected_end_offset", "producer_id", "sequence"])
    for each in (record | {"value": "YQ=="}, record | {"key_base64": "/w==", "headers": [header]}):
        assert (await post(api, body | {"records": [each]}, encoding=encoding)).status == 200
    first, _ = await contents(api, encoding=encoding)
    _, second = await contents(api)
    assert min(first.pop("timestamp_ms"), second.pop("timestamp_ms")) > 0
    assert first == {"value": "YQ==", "headers": []}
    assert second == {"key_base64": "/w==", "headers": [{"name": "h", "value": ""}]}


async def test_a_null_value_is_a_tombstone_except_in_json(api):
    for encoding in ENCODINGS:
        await post(api, values(None), encoding=encoding)
    both = {"records": [{"value": None, "value_base64": "YQ=="}]}
    assert [(await post(api, both, encoding=each)).status for each in ENCODINGS] == [200, 200, 400]
    assert [each.get("value") for each in await contents(api)] == [None, None, "null", "a", "a"]


@pytest.mark.parametrize("encoding", ENCODINGS)
async def test_a_record_is_posted_as_it_was_read(api, encoding):
    async with AsyncClient(api.address) as client:
        await client.create_topic("wide", 4)
    wide = "/v1/topics/wide/records"
    common = {"key_base64": "/w==", "headers": [{"name": "é", "value_base64": "/g=="}], "timestamp_ms": 5}
    kinds = [{}, {"value_base64": "/w=="}, *values("", "null", '"a"', "[1]", "caffè")["records"]]
    by_key = (await post(api, {"records": [common]}, wide)).json["positions"][0]["partition"]
    source = 2 if by_key == 1 else 1
    await post(api, {"records": [common | each for each in kinds], "partition": source}, wide)

    records = (await read(api, wide, partition=source, encoding=encoding)).json["records"]
    assert (await post(api, {"records": records}, wide, encoding=encoding)).status == 200
    assert await contents(api, wide, partition=by_key, offset=1) == [common | each for each in kinds]


async def test_a_gzip_body_is_inflated(api):
    texts = ["a", "b" * 200_000, random.Random(0).randbytes(300_000).hex()]
    for text in texts:
        assert (await post(api, compressed(values(text)), headers=GZIP)).status == 200
    async with Raw(api, f"POST {RECORDS} HTTP/1.1", CHUNKED | {"Content-Encoding": "GZIP"}) as raw:
        raw.writer.writelines([*(b"1\r\n%c\r\n" % each for each in compressed(values("c"))), b"0\r\n\r\n"])
        assert await raw.status() == 200
    for offset, text in enumerate([*texts, "c"]):
        assert (await contents(api, offset=offset))[0]["value"] == text


async def test_the_body_limit_applies_to_the_inflated_bytes(api):
    assert (await post(api, compressed(values("a"), BODY_BYTES_MAX), headers=GZIP)).status == 200
    assert (await post(api, compressed(values("a"), BODY_BYTES_MAX + 1), headers=GZIP)).status == 413
    wrong_checksum = compressed(values("a"), 2 * BODY_BYTES_MAX)[:-8] + b"\xff" * 8
    assert (await post(api, wrong_checksum, headers=GZIP)).status == 413, "it is refused before its end"


async def test_a_malformed_gzip_body_stores_nothing(api, caplog):
    whole = compressed(values("a"))
    understated = compressed(values("a"), 2 * BODY_BYTES_MAX)[:-4] + bytes(4)
    truncated = [whole[:size] for size in range(len(whole))]
    for body in (*truncated, understated, whole + b"x", whole + bytes(4), whole * 2, gzip.decompress(whole)):
        assert refusal(await post(api, body, headers=GZIP)) == (400, "BAD_REQUEST")
    answer = await post(api, whole, headers={"Content-Encoding": "br"})
    assert (answer.status, answer.headers["accept-encoding"]) == (415, "gzip")
    assert await contents(api) == []
    assert not [each for each in caplog.records if each.levelname == "ERROR"]


async def test_a_gzip_body_waits_for_the_memory_of_its_inflated_size(api):
    budget = api.http._api._runner.admission.memory
    budget.large.limit_bytes = 1
    async with Raw(api, f"POST {RECORDS} HTTP/1.1", CHUNKED | {"Expect": "100-continue"}) as holder:
        assert await holder.status() == 100
        large = asyncio.ensure_future(post(api, compressed(values("large"), 1_000_000), headers=GZIP))
        await until(lambda: budget.waiting_count == 1)
        assert (await post(api, compressed(values("small")), headers=GZIP)).status == 200
    assert (await large).status == 200
    assert [each["value"] for each in await contents(api)] == ["small", "large"]
    assert budget.used_bytes == 0


@pytest.mark.parametrize("method", ["POST", "GET", "HEAD"])
async def test_a_malformed_chunk_logs_no_traceback(api, caplog, method):
    for path in (RECORDS, "/livez"):
        for body in (b"no size\r\n", b"1\r\n{and more\r\n"):
            async with Raw(api, f"{method} {path} HTTP/1.1", CHUNKED) as raw:
                raw.writer.write(body)
                assert await raw.status() == 400
                await raw.rest()
    assert not [each for each in caplog.records if each.levelname == "ERROR"]
