"""Shared by the tests of Raft."""
