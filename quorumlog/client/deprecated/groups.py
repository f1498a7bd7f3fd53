"""Deprecated: use `quorumlog.client.admin.describe_groups`."""

from quorumlog.client.admin.describe_groups import *  # noqa: F403 - an alias of the whole module
