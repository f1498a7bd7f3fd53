"""Connections between cluster members, and the framing of their messages."""
