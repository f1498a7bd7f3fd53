"""Shared by the tests of a node in the test's own process."""
