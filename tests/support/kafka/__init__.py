"""Shared by the tests of the Kafka listener."""
