"""Deprecated: use `quorumlog.client.admin.describe`."""

from quorumlog.client.admin.describe import *  # noqa: F403 - an alias of the whole module
