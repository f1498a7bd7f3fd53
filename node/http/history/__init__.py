"""The recent charts and events of this node. They are bounded, kept in memory, and lost at a restart."""
