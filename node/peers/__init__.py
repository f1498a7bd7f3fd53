"""Calls to other nodes: channels, routing to the leader, and their status."""
