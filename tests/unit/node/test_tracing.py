"""The spans of a node: whose requests get some, what is ignored, and what the environment says."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from pathlib import Path

import pytest

from quorumlog.node.tracing.exporting import _provider, export_spans
from quorumlog.node.tracing.node_tracer import ForwardSpans, NodeTracer, parents_in
from quorumlog.proto.batch import Record, encode_batch
from quorumlog.proto.encode import TRACES_TAG, produce_request, topic_batch
from quorumlog.proto.service_pb2 import BatchTrace, ProduceRequest
from tests.support.spans import Spans, collect, id_of

PARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


def request(*traces: BatchTrace) -> bytes:
    """Return a request with two batches."""
    pieces = [piece for topic in ("a", "b") for piece in topic_batch(topic, 0, *encode_batch([Record(b"x")]))]
    return produce_request(pieces, 1, 0, traces)


def test_traces_come_first_and_the_last_one_for_a_batch_counts() -> None:
    raw = request(BatchTrace(batch=1, traceparent=PARENT))
    assert raw.startswith(TRACES_TAG)
    assert not request().startswith(TRACES_TAG)
    spans = Spans()
    tracer = NodeTracer(spans.provider, "n2")
    passed_on, (forward,) = tracer.forward(raw)
    parsed = ProduceRequest.FromString(passed_on)
    assert [batch.topic for batch in parsed.batches] == ["a", "b"]
    assert [trace.batch for trace in parsed.traces] == [1, 1]
    (context,) = parents_in(parsed.traces).values()
    with spans.tracer.start_as_current_span("leader", context):
        pass
    parent = spans.one("leader").parent
    assert parent is not None
    assert parent.span_id == id_of(forward)


@pytest.mark.parametrize(
    "trace",
    [
        BatchTrace(),
        BatchTrace(traceparent="nonsense"),
        BatchTrace(traceparent=PARENT.removesuffix("1") + "0"),  # not sampled
        BatchTrace(traceparent="00-" + "0" * 32 + "-" + "0" * 16 + "-01"),
    ],
)
def test_what_names_no_sampled_span_is_ignored(trace: BatchTrace) -> None:
    assert parents_in([trace]) == {}


def test_a_request_makes_a_bounded_number_of_spans() -> None:
    many = [BatchTrace(batch=at, traceparent=PARENT, tracestate="a=" + "b" * 10_000) for at in range(1_000)]
    assert len(parents_in(many)) == 16


def test_bytes_that_are_no_request_are_passed_on_as_they_are() -> None:
    tracer = NodeTracer(Spans().provider, "n2")
    assert tracer.forward(b"\x7a\xff") == (b"\x7a\xff", [])


def test_requests_without_a_response_have_failed() -> None:
    spans = Spans()
    forwards = ForwardSpans(NodeTracer(spans.provider, "n2").forward)
    plain, traced = request(), request(BatchTrace(traceparent=PARENT))
    assert forwards.begin(plain) == plain
    assert forwards.begin(traced) != traced
    forwards.begin(traced)
    forwards.answered()
    forwards.answered()
    forwards.end()
    assert [each.status.is_unset for each in spans.named("forward")] == [True, False]


async def test_a_trace_of_a_batch_that_is_not_there_is_ignored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    spans = collect(monkeypatch)
    raw = ProduceRequest.FromString(request(BatchTrace(batch=9, traceparent=PARENT)))
    produced = NodeTracer(spans.provider, "n1").produce(raw)
    assert produced is not None
    assert produced._parents == {}


# The environment.


@pytest.mark.parametrize(
    ("environment", "said"),
    [
        ({}, ""),
        ({"OTEL_SERVICE_NAME": "log"}, ""),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://c:4317", "OTEL_SDK_DISABLED": "true"}, ""),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://c:4317", "OTEL_TRACES_EXPORTER": "none"}, ""),
        (
            {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://c:4318", "OTEL_EXPORTER_OTLP_PROTOCOL": "http/protobuf"},
            "tracing is off: nodes export only with grpc, but the OTLP protocol is set to 'http/protobuf'",
        ),
    ],
)
def test_a_node_sends_nothing_unless_it_is_asked(
    environment: Mapping[str, str], said: str, caplog: pytest.LogCaptureFixture
) -> None:
    assert export_spans("n1", environment) is None
    assert [record.message for record in caplog.records] == ([said] if said else [])


def test_a_node_says_what_is_missing(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setitem(sys.modules, "opentelemetry.sdk.resources", None)
    assert export_spans("n1", {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://c:4317"}) is None
    assert 'pip install "quorumlog[otel]"' in caplog.text


def test_a_variable_that_makes_no_sense_stops_no_node(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_COMPRESSION", "much")
    assert export_spans("n1", {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://c:4317"}) is None
    assert "tracing is off: invalid OpenTelemetry environment variables: Invalid value" in caplog.text


def test_a_given_instance_id_is_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("opentelemetry.trace.set_tracer_provider", lambda provider: None)
    monkeypatch.setenv("OTEL_RESOURCE_ATTRIBUTES", "service.instance.id=eu-n1")
    provider = _provider("n1")  # it gets no spans, and so sends nothing
    provider.shutdown()
    assert provider.resource.attributes["service.instance.id"] == "eu-n1"
