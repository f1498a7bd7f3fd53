"""Shared by the tests of embedded logs."""
