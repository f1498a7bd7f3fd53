"""One key under /v1: its newest record, the reverse order, conditional appends and event streams."""

import json

import pytest

from tests.support.node.http_api import ENABLED, EVENTS, Stream, api, post, read, refusal
from tests.support.web import get

__all__ = ["api"]


def conditional(value, **condition):
    return {"conditional": {"records": [{"key": "ada", "value": value}], **condition}}


def values_of(page):
    return [each["value"] for each in page["records"]]


async def newest(node):
    return (await read(node, key="ada", reverse="true", max_records=1)).json["records"]


async def spread(node, partitions):
    """Write the values "0", "1", ... of one key to these partitions, each beside another key's record."""
    await node.create("orders", 3)
    for number, partition in enumerate(partitions):
        records = [{"key": "ada", "value": str(number)}, {"key": "alan"}]
        assert (await post(node, {"records": records, "partition": partition})).status == 200


@pytest.fixture
async def wide(start_node):
    node = await start_node(**ENABLED)
    await spread(node, [2, 0, 0, 2, 1, 0])
    return node


@pytest.mark.parametrize("none", [{}, {"if_unchanged": None}])
async def test_an_append_follows_the_record_that_was_read(api, none):
    assert await newest(api) == []
    assert (await post(api, conditional("1", **none))).status == 200
    assert refusal(await post(api, conditional("lost", **none))) == (409, "GUARD_FAILED")
    (first,) = await newest(api)
    (second,) = (await post(api, conditional("2", if_unchanged=first))).json["positions"]
    assert refusal(await post(api, conditional("lost", if_unchanged=first))) == (409, "GUARD_FAILED")
    assert (await post(api, conditional("3", if_unchanged=second) | {"records": None})).status == 200
    assert values_of((await read(api, key="ada")).json) == ["1", "2", "3"]


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ({"conditional": None}, "records: this field is required"),
        ({"conditional": {}}, "conditional.records: this field is required"),
        ({"conditional": {"records": []}}, "conditional.records: expected at least one"),
        ({"conditional": []}, "conditional: expected an object"),
        (conditional("v", if_unchanged={}), "conditional.if_unchanged.partition: this field is required"),
        (conditional("v", if_unchanged={"partition": 0}), "conditional.if_unchanged.offset: this field is"),
        (
            conditional("v", if_unchanged={"partition": 0, "offset": 0, "key": "alan"}),
            "conditional.if_unchanged: it has another key",
        ),
        (conditional("v") | {"records": [{}]}, "records, conditional: "),
        ({"records": [{"key": "ada"}], "if_unchanged": None}, "if_unchanged: unknown field"),
    ],
)
async def test_an_unclear_condition_is_refused(api, body, message):
    answer = await post(api, body)
    assert (answer.status, answer.json["message"][: len(message)]) == (400, message)
    assert (await read(api)).json["records"] == []


async def test_the_openapi_document_has_the_condition_and_the_direction(api):
    document = (await get(api.node.http_address, "/v1/openapi.json")).json
    condition = document["components"]["schemas"]["Produce"]["properties"]["conditional"]
    assert condition["properties"]["if_unchanged"]["required"] == ["partition", "offset"]
    (path,) = (each for name, each in document["paths"].items() if name.endswith("records"))
    assert "reverse" in [each["name"] for each in path["get"]["parameters"]]


async def test_a_key_is_read_backwards_in_pages_and_as_a_dump(wide):
    first = (await read(wide, key="ada", reverse="true", max_records=4)).json
    rest = (await read(wide, cursor=first["cursor"])).json
    assert (values_of(first), values_of(rest), rest["caught_up"]) == (list("5432"), list("10"), True)
    dump = await read(wide, key="ada", reverse="true", until_end="true", max_records=4)
    assert [value for line in dump.body.splitlines() for value in values_of(json.loads(line))] == list(
        "543210"
    )
    assert refusal(await read(wide, reverse="true")) == (400, "BAD_REQUEST")


async def test_an_event_stream_refuses_to_go_backwards(wide):
    cursor = (await read(wide, key="ada", reverse="true", max_records=1)).json["cursor"]
    for query in ({"key": "ada", "reverse": "true"}, {"cursor": cursor}):
        for end in ("false", "true"):
            answer = await read(wide, headers=EVENTS, until_end=end, **query)
            assert (answer.status, answer.json["message"][:24]) == (400, "reverse: an event stream")


async def test_a_stream_resumes_at_the_id_of_each_event_of_a_key_in_several_partitions(wide):
    ids = []
    async with Stream(wide, key="ada") as stream:
        for value in "012345":
            assert (await stream.next())["value"] == value
            ids.append(stream.last_id)
    await post(wide, {"records": [{"key": "ada", "value": "6"}]})
    for number, last_id in enumerate(ids, 1):
        async with Stream(wide, last_id) as stream:
            assert [(await stream.next())["value"] for _ in range(number, 7)] == list("0123456"[number:])
