"""Collection of client metrics."""

from __future__ import annotations

import logging
import math
import time
from abc import ABC, abstractmethod

from quorumlog.client.base.errors import QuorumlogError
from quorumlog.client.metrics import catalogue
from quorumlog.client.metrics.catalogue import Metric
from quorumlog.proto import service_pb2

log = logging.getLogger("quorumlog.client")

_TELL_AGAIN_S = 60.0  # between two log messages about throttling


class Registration(ABC):
    """An active export of client metrics to Prometheus or OpenTelemetry. Closing it is optional."""

    @abstractmethod
    def record(self, metric: Metric, amount: float, labels: tuple[str, ...]) -> None:
        """Add to a counter or a histogram. Any thread may call it."""

    def close(self) -> None:
        """Stop exporting client metrics through this registration."""
        if self in registrations:
            registrations.remove(self)


registrations: list[Registration] = []


class Meter:
    """Turns the events of one client into metrics. Times come from time.monotonic()."""

    def __init__(self, client_id: str) -> None:
        self._client_id = client_id
        self._held_back_ms = 0
        self._told_s = -math.inf

    @property
    def is_recording(self) -> bool:
        """Whether any metrics are exported, so that counting is worth its time."""
        return bool(registrations)

    def delivered(self, topic: str, records: int, began_s: float, error: QuorumlogError | None) -> None:
        """Count a batch that was acknowledged, or has failed."""
        if not registrations:
            return
        if error is None:
            self._record(catalogue.PRODUCED, records, topic)
            self._record(catalogue.DELIVERY, time.monotonic() - began_s, topic)
        else:
            self._record(catalogue.FAILED, records, topic, error.code)

    def fetched(self, topic: str, response: service_pb2.FetchResponse) -> None:
        """Count the records in a fetch response."""
        if registrations:
            self._record(catalogue.FETCHED, sum(batch.header.count for batch in response.batches), topic)

    def fetched_records(self, topic: str, count: int) -> None:
        """Count the records of a run, or of a read by offset."""
        if registrations:
            self._record(catalogue.FETCHED, count, topic)

    def called(self, request: object, began_s: float) -> None:
        """Record the duration of a call, whether or not it succeeded."""
        if registrations:
            method = type(request).__name__.removesuffix("Request")
            self._record(catalogue.CALL, time.monotonic() - began_s, method)

    def retried(self, error: QuorumlogError) -> None:
        """Count a failed attempt that will be retried."""
        self._record(catalogue.RETRIES, 1, error.code)

    def throttled(self, throttled_ms: int) -> None:
        """Count the time for which a quota throttled the client, and log it occasionally."""
        if not throttled_ms:
            return
        self._record(catalogue.THROTTLED, throttled_ms / 1000)
        self._held_back_ms += throttled_ms
        now_s = time.monotonic()
        if now_s >= self._told_s + _TELL_AGAIN_S:
            waited_s = self._held_back_ms / 1000
            log.warning("this client is being throttled by a quota (%.1f s so far)", waited_s)
            self._told_s = now_s

    def _record(self, metric: catalogue.Metric, amount: float, *labels: str) -> None:
        for registration in registrations:
            registration.record(metric, amount, (self._client_id, *labels))
