"""The fake cluster of the client's unit tests."""

from tests.support.client.clusters import distant

__all__ = ["distant"]
