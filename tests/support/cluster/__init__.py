"""Shared by the tests of node processes."""
