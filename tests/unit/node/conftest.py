"""Nodes in this process, for the tests of the services."""

from __future__ import annotations

from tests.support.node.fixtures import node, pair, start_node

__all__ = ["node", "pair", "start_node"]
