"""The nodes of the node's unit tests."""

from tests.unit.node.conftest import pair, start_node

__all__ = ["pair", "start_node"]
