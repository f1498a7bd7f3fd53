"""Shared by the tests of the CLI."""
