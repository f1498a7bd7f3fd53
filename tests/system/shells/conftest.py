"""The fake cluster of the client's unit tests."""

from tests.unit.client.conftest import distant

__all__ = ["distant"]
