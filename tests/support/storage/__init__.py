"""Shared by the tests of storage."""
