"""Deprecated: import the errors from `quorumlog.client`."""

from quorumlog.client.base.errors import *  # noqa: F403 - an alias of the whole module
