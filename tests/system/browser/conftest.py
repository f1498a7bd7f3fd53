"""The nodes of the node's unit tests."""

from tests.support.node.fixtures import pair, start_node

__all__ = ["pair", "start_node"]
