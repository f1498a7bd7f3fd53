"""The OpenAPI document, built from the tables by which requests are parsed."""

from __future__ import annotations

import json
from collections.abc import Collection
from http import HTTPStatus
from typing import Any, Final

from quorumlog.node.http.api import dump, fields
from quorumlog.node.http.api.errors import CODES
from quorumlog.node.http.api.events import MEDIA_TYPE
from quorumlog.node.http.api.fields import UINT32, UINT64, Encoding, Field, Fields, Kind, Object
from quorumlog.node.http.api.requests import OPAQUE
from quorumlog.node.service.records import cursor

_Json = dict[str, Any]

_STRING: Final = {"type": "string"}
_OPAQUE: Final = _STRING | {"pattern": f"^{OPAQUE.pattern}$", "description": "Opaque."}
_KINDS: Final[dict[Kind, _Json]] = {
    Kind.SWITCH: {"type": "boolean"},
    Kind.ENCODING: {**_STRING, "enum": list(Encoding), "default": Encoding.TEXT},
    Kind.NAME: _STRING,
    Kind.BYTES: _STRING,
    Kind.VALUE: {"description": "A string, or any JSON with encoding=json. Absent in a tombstone."},
    Kind.BASE64: _STRING
    | {"description": "Replaces the plain field, for bytes that do not fit the encoding."},
    Kind.OPAQUE: _OPAQUE,
    Kind.CURSOR: _STRING | {"pattern": f"^({cursor.PATTERN.pattern})?$", "description": "Opaque."},
    Kind.TOKENS: {"type": "array", "items": _OPAQUE},
}
_EXAMPLE: Final = {"records": [{"key": "table-7", "value": "espresso"}]}
_ERROR_CODES: Final = sorted({*CODES.values(), 408, 415, 421, 500})


def document() -> bytes:
    """Return the document as JSON."""
    records = {
        "parameters": [{"name": "topic", "in": "path", "required": True, "schema": _STRING}],
        "post": _operation("produce", "Append all records, or none.", fields.PRODUCE_QUERY, "Produced")
        | {"requestBody": {"required": True, "content": _content("Produce")}},
        "get": _consume(),
    }
    open_producer = _operation("open_producer", "Get a producer_id for safe retries.", {}, "Producer")
    open_producer["requestBody"] = {"content": _content("OpenProducer")}
    whole = {
        "openapi": "3.1.0",
        "info": {"title": "quorumlog", "version": "1", "description": "records.proto documents the fields."},
        "paths": {"/v1/topics/{topic}/records": records, "/v1/producers": {"post": open_producer}},
        "components": {"schemas": _schemas()},
    }
    return json.dumps(whole).encode()


def _consume() -> _Json:
    summary = f"Read a page, dump the topic with until_end, or follow it with Accept: {MEDIA_TYPE}."
    operation = _operation("consume", summary, fields.CONSUME_QUERY, "Consumed")
    event_id = _schema(Kind.CURSOR)
    operation["parameters"].append({"name": "Last-Event-ID", "in": "header", "schema": event_id})
    operation["responses"]["200"]["content"] |= {MEDIA_TYPE: {}, dump.MEDIA_TYPE: {}}
    return operation


def _schemas() -> _Json:
    position = _properties(fields.POSITION)
    headers = {"headers": _array(_object(_properties(fields.HEADER), ["name"]))}
    record = _object(_properties(fields.RECORD) | headers, [*position, "timestamp_ms", "headers"])
    offsets = _properties(dict.fromkeys(("next_offset", "start_offset", "end_offset"), UINT64))
    topic = {"partition_count": _schema(UINT32), "topic_id": _STRING, "token": _OPAQUE}
    progress = _properties({"cursor": Kind.CURSOR, "caught_up": Kind.SWITCH, "deletes_since": Kind.OPAQUE})
    progress |= _properties({"key": Kind.BYTES, "key_base64": Kind.BASE64})
    produced = {"positions": _array(_object(position)), "token": _OPAQUE, "duplicate": _schema(Kind.SWITCH)}
    metadata = {"type": "object", "additionalProperties": _STRING}
    return {
        "Produce": _request(fields.PRODUCE_BODY) | {"examples": [_EXAMPLE]},
        "Produced": _object(produced),
        "Consumed": _object({"records": _array(record), **offsets, **topic, **progress}, ["records", *topic])
        | {"description": "The three offsets are absent only in a read of several partitions."},
        "OpenProducer": _request({}),
        "Producer": _object({"producer_id": _OPAQUE}),
        "Error": _object({"reason": _STRING, "message": _STRING, "metadata": metadata}),
    }


def _operation(name: str, summary: str, query: Fields, result: str) -> _Json:
    schemas = {200: result} | dict.fromkeys(_ERROR_CODES, "Error")
    responses = {
        str(code): {"description": HTTPStatus(code).phrase, "content": _content(schema)}
        for code, schema in schemas.items()
    }
    parameters = [{"name": each, "in": "query", "schema": _schema(kind)} for each, kind in query.items()]
    return {"operationId": name, "summary": summary, "parameters": parameters, "responses": responses}


def _content(schema: str) -> _Json:
    return {"application/json": {"schema": {"$ref": f"#/components/schemas/{schema}"}}}


def _schema(kind: Field) -> _Json:
    if isinstance(kind, range):
        return {"type": "integer", "minimum": kind[0], "maximum": kind[-1]}
    if isinstance(kind, Kind):
        return _KINDS[kind]
    return _request(kind.fields) if isinstance(kind, Object) else _array(_request(kind))


def _properties(table: Fields) -> _Json:
    return {name: _schema(kind) for name, kind in table.items()}


def _request(table: Fields) -> _Json:
    required = fields.required_in(table)
    properties = {
        name: schema if name in required else _nullable(schema) for name, schema in _properties(table).items()
    }
    for name, description in _descriptions(table).items():
        properties[name] = properties[name] | {"description": description}
    return _object(properties, required) | {"additionalProperties": False}


def _descriptions(table: Fields) -> dict[str, str]:
    if table is fields.RECORD:
        return dict.fromkeys(
            fields.POSITION, "Set by reads. A write ignores the pair, and refuses one alone."
        )
    if table is fields.CONDITIONAL:
        return {
            "records": "All have the same key.",
            "if_unchanged": "The key's newest record, as it was read. If absent, the key must have none.",
        }
    if table is fields.PRODUCE_BODY:
        return {
            "records": "Required, unless the request has `conditional`.",
            "conditional": "Instead of `records`: append only if a key is unchanged; otherwise status 409.",
        }
    return {}


def _nullable(schema: _Json) -> _Json:
    return schema | {"type": [schema["type"], "null"]} if "type" in schema else schema


def _object(properties: _Json, required: Collection[str] | None = None) -> _Json:
    names = properties if required is None else required
    return {"type": "object", "properties": properties, "required": list(names)}


def _array(items: _Json) -> _Json:
    return {"type": "array", "items": items}
