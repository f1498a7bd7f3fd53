"""Every request and background duty against a node with a long history."""
