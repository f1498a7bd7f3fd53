"""Shared by the tests of the state machine."""
