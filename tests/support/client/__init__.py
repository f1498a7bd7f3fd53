"""Shared by the tests of the client."""
