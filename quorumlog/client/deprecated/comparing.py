"""Deprecated: use `quorumlog.client.admin.comparing`."""

from quorumlog.client.admin.comparing import *  # noqa: F403 - an alias of the whole module
