"""Registration: a metrics library that gets the events of all clients."""

from __future__ import annotations

from abc import ABC, abstractmethod

from quorumlog.client.metrics.catalogue import Metric


class Registration(ABC):
    """The result of register(). Most programs never close it."""

    @abstractmethod
    def record(self, metric: Metric, amount: float, labels: tuple[str, ...]) -> None:
        """Add to a counter or a histogram. Called on the event loops of the clients."""

    def close(self) -> None:
        """Stop reporting to the library."""
        if self in registrations:
            registrations.remove(self)


registrations: list[Registration] = []
